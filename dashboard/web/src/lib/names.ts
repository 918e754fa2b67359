// Names may hold spaces and invisible characters, so that "orders " and "orders" are two queues that look the same.
// Such a name is shown as a JSON string, and typing it that way selects it.

/** Joiners are left out: emoji and several scripts need them. */
const invisible = String.raw`\p{Cc}\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060-\u2069\ufeff`;
const hidden = new RegExp(String.raw`[^\S ]|(?<= ) |[${invisible}]`, 'gu');
const padding = new RegExp(String.raw`^[\s${invisible}]+|(?<![\s${invisible}])[\s${invisible}]+$`, 'gu');

/** The name that a text stands for, if the text is the quoted form of one. */
function inQuotes(text: string): string | undefined {
  if (!text.startsWith('"')) return undefined;
  try {
    const name = JSON.parse(text) as string;
    return needsQuotes(name) ? name : undefined;
  } catch {
    return undefined;
  }
}

const needsQuotes = (name: string) => name !== name.trim() || name.search(hidden) >= 0 || inQuotes(name) !== undefined;

const escape = (char: string) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`;

/** A name as it is shown. */
export const showName = (name: string) => (needsQuotes(name) ? JSON.stringify(name).replace(hidden, escape) : name);

/** The inverse of showName. Space around the text was pasted by accident and is dropped. */
export function readName(typed: string): string {
  const text = typed.replace(padding, '');
  return inQuotes(text) ?? text;
}
