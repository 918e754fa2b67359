import MiniSearch from 'minisearch';
import type { SearchEntry } from '../build/page';

const maxResults = 20;

export interface Match extends SearchEntry {
  /** The words of the entry that matched, in lower case. */
  terms: string[];
}

const words = (text: string) => text.match(/[\p{L}\p{N}_]+/gu) ?? [];

/** A name such as rate_limited or leaseTime is found as a whole and by its parts. */
function withParts(word: string) {
  const parts = word.split(/_+|(?<=[a-z])(?=[A-Z])/).filter(Boolean);
  return (parts.length > 1 ? [word, ...parts] : [word]).map((term) => term.toLowerCase());
}

/** Downloads the manual's text, and returns a function that searches it. */
export async function loadIndex(url: string) {
  const response = await fetch(url);
  if (!response.ok) throw new Error(`status ${response.status}`);
  const entries = (await response.json()) as SearchEntry[];
  const index = new MiniSearch({ fields: ['title', 'page', 'text'], tokenize: words, processTerm: withParts });
  await index.addAllAsync(
    entries.map((entry, id) => ({ ...entry, id })),
    { chunkSize: 300 },
  );

  return (query: string): Match[] => {
    const whole = query.trim().toLowerCase();
    const search = (combineWith: 'AND' | 'OR') =>
      index.search(query, {
        combineWith,
        processTerm: (term) => term.toLowerCase(),
        prefix: true,
        fuzzy: (term) => term.length > 4 && 1,
        boost: { title: 3 },
        boostDocument: (id: number) => weight(entries[id], whole),
      });
    const results = search('AND');
    return (results.length > 0 ? results : search('OR')).slice(0, maxResults).flatMap(({ id, terms }) => {
      const entry = entries[id as number];
      return entry ? [{ ...entry, terms }] : [];
    });
  };
}

/** Puts the reference row for an exact name first, and whole pages before their sections. */
function weight(entry: SearchEntry | undefined, query: string) {
  const [path = '', anchor] = entry?.url.split('#') ?? [];
  if (anchor === undefined) return 2;
  if (anchor.toLowerCase() !== query) return path.endsWith('/reference/api') ? 0.3 : 1; // the API reference says more
  return path.includes('/guides/') ? 1 : 4;
}
