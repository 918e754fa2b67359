// The language of code examples, which the dashboard and the manual share.
export const savedLanguage = () => localStorage.getItem('language') ?? '';
export const saveLanguage = (language: string) => localStorage.setItem('language', language);
