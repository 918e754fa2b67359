// The servers name a field by its JSON name, and describe its rule in the words of JSON Schema.

const rules: [RegExp, string][] = [
  [/^required$/, 'is required'],
  [/^invalid value$/, 'is not valid'],
  [/^already exists$/, 'is already in use'],
  [/^expected number >= (\S+)$/, 'must be at least $1'],
  [/^expected number <= (\S+)$/, 'must be at most $1'],
  [/^expected number > (\S+)$/, 'must be above $1'],
  [/^expected number < (\S+)$/, 'must be below $1'],
  [/^expected (?:array )?length >= 1$/, 'must not be empty'],
  [/^expected length >= (\d+)$/, 'must have at least $1 characters'],
  [/^expected length <= (\d+)$/, 'must have at most $1 characters'],
  [/^expected array length >= (\d+)$/, 'must have at least $1 entries'],
  [/^expected array length <= (\d+)$/, 'must have at most $1 entries'],
  [/^expected array items to be unique$/, 'must not repeat an entry'],
  [/^expected value to be one of "(.*)"$/, 'must be one of $1'],
  [/^expected string to be RFC 5322 email.*/, 'must be an email address'],
  [/^expected string to match pattern .*/, 'has characters that are not allowed'],
  [/^expected (?:string to be )?/, 'must be '],
  [/^(?=(?:is|must|cannot|has|allows) )/, ''],
];

/** Rewrites a server's message about `field` as a sentence about the field's label. Other messages stay as they are. */
export function explainInvalid(message: string, field: string, label: string): string {
  const prefix = [`${field}: `, `${field} `].find((p) => message.startsWith(p));
  if (!prefix) return message;
  const text = message.slice(prefix.length).replace(/\.$/, '');
  const rule = rules.find(([pattern]) => pattern.test(text));
  return rule ? `${label} ${text.replace(...rule)}.` : `${label}: ${text}.`;
}
