// The twin of internal/parse/email.go.
import { parseDomain } from './parse';

const atom = "[\\p{L}\\p{M}\\p{N}!#$%&'*+/=?^_`{|}~-]+";
const localPartPattern = new RegExp(`^${atom}(\\.${atom})*$`, 'u');
// Unicode treats the ohm, kelvin and angstrom signs as letters, which would turn one person's address into another's.
const letterlikeSigns = /[\u2126\u212a\u212b]/;
const singleLabelPattern = /^[a-z]([a-z0-9-]{0,61}[a-z0-9])?$/i;

function parseMailDomain(host: string): string {
  if (singleLabelPattern.test(host)) return host.toLowerCase();
  try {
    if (host.trim() === host) return parseDomain(host);
  } catch {
    // refused below
  }
  throw new Error('the part after the @ must be a domain such as example.com');
}

/** Reads an email address and returns its stored form: lower case, Unicode form NFC, and the domain in Punycode. */
export function parseEmail(text: string): string {
  const [typed, host, ...rest] = text.trim().split('@');
  if (!typed || !host || rest.length > 0) throw new Error('want one email address such as ada@example.com');
  if (!localPartPattern.test(typed) || letterlikeSigns.test(typed)) {
    throw new Error("the part before the @ may hold only letters, digits, inner dots and !#$%&'*+-/=?^_`{|}~");
  }
  const domain = parseMailDomain(host);
  const local = typed.normalize('NFD').toLowerCase().replaceAll('ς', 'σ').normalize('NFC');
  const bytes = new TextEncoder().encode(local).length;
  if (bytes > 64 || bytes + 1 + domain.length > 254) {
    throw new Error('too long: an email address has at most 254 bytes, and 64 before the @');
  }
  return `${local}@${domain}`;
}
