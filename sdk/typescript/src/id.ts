let lastTime = 0;
let prefix = '';

/** Returns a version 7 UUID. It starts with the time, which lets the server rule out old duplicates without a search. */
export function newTransactionId(): string {
  const now = Date.now();
  if (now !== lastTime || !prefix) {
    const digits = now.toString(16).padStart(12, '0');
    lastTime = now;
    prefix = `${digits.slice(0, 8)}-${digits.slice(8)}-7`;
  }
  return prefix + crypto.randomUUID().slice(15);
}
