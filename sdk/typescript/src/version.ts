/** The SDK's version. A test compares it with that of package.json. */
export const version = '0.12.0';
