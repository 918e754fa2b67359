// Payloads are handled as text: JSON.parse would round large numbers, reorder keys and drop repeated ones.

const token = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
const opens = (t?: string) => t === '{' || t === '[';
const closes = (t?: string) => t === '}' || t === ']';

/** Parses a response, but leaves the value of every member with the given name, and message headers, as JSON text. */
export function parseKeepingPayloads(text: string, member = 'data'): unknown {
  const names = [`"${member}"`, '"headers"'];
  if (!names.some((name) => text.includes(name))) return JSON.parse(text || 'null');
  const parts: string[] = [];
  let copied = 0;
  let previous = '';
  let depth: number | undefined; // set while inside a payload
  for (const { 0: t, index } of text.matchAll(token)) {
    const end = index + t.length;
    if (depth !== undefined) {
      depth += Number(opens(t)) - Number(closes(t));
      if (depth > 0) continue;
      parts.push(JSON.stringify(text.slice(copied, end).trim()));
      [copied, depth] = [end, undefined];
    } else if (t === ':' && names.includes(previous)) {
      parts.push(text.slice(copied, end));
      [copied, depth] = [end, 0];
    }
    previous = t;
  }
  return JSON.parse(parts.join('') + text.slice(copied));
}

const maxIndentedLength = 200_000;
const maxIndent = 20;

/** Indents JSON text, changing only white space. Very long text is returned as it is. */
export function indent(text: string): string {
  if (text.length > maxIndentedLength) return text;
  let out = '';
  let depth = 0;
  let previous: string | undefined;
  for (const [t] of text.matchAll(token)) {
    if (closes(t)) depth--;
    if (previous === ',' || opens(previous) !== closes(t)) out += '\n' + '  '.repeat(Math.min(depth, maxIndent));
    out += t === ':' ? ': ' : t;
    if (opens(t)) depth++;
    previous = t;
  }
  return out;
}

/** Removes needless escapes from the strings in JSON text. The broker escapes angle brackets in trace data. */
export const unescapeStrings = (text: string) =>
  text.replace(token, (t) => (t.startsWith('"') ? JSON.stringify(JSON.parse(t)) : t));

/** Sorts the members of objects, and keeps numbers as text so that large ones stay exact. */
function canonical(text: string) {
  const quoted = text.replace(/"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g, (token) =>
    token.startsWith('"') ? `"s${token.slice(1)}` : `"${token}"`,
  );
  const sorted = (_: string, value: unknown) =>
    value instanceof Object && !Array.isArray(value)
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
      : value;
  return JSON.stringify(JSON.parse(quoted, sorted));
}

/** Whether two JSON texts have the same value. */
export const sameJSON = (a: string | undefined, b: string) => a !== undefined && canonical(a) === canonical(b);

/** Parses JSON that a user has typed. It refuses a key that an object has twice, since only the last would count. */
export function parseTyped(text: string): unknown {
  const value: unknown = JSON.parse(text);
  const keysByDepth: Set<string>[] = [];
  let previous = '';
  for (const [t] of text.matchAll(token)) {
    if (opens(t)) keysByDepth.push(new Set());
    if (closes(t)) keysByDepth.pop();
    if (t === ':') {
      const key = JSON.parse(previous) as string;
      const keys = keysByDepth.at(-1);
      if (keys?.has(key)) throw new Error(`the key ${previous} occurs twice in one object. Keep only one of them.`);
      keys?.add(key);
    }
    previous = t;
  }
  return value;
}
