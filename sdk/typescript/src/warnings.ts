/** How many distinct warnings of the server a client logs. */
const MAX_WARNINGS = 100;
const MAX_HEADER_LENGTH = 2048;

/** Explains warnings. A gateway that serves it says so in a Link header. */
export const WARNINGS_PAGE = '/docs/reference/warnings';

/** Remembers the server's warnings, so that each is logged once. */
export class SeenWarnings {
  readonly #texts = new Set<string>();

  /** Returns the new warnings in a value of X-Queen-Warning. A malformed value has none. */
  add(header: string): string[] {
    let texts: unknown[];
    try {
      texts = JSON.parse(`[${header.slice(0, MAX_HEADER_LENGTH)}]`) as unknown[];
    } catch {
      return [];
    }
    const known = this.#texts.size;
    for (const text of texts) {
      if (typeof text === 'string' && /^[ -~]*$/.test(text) && this.#texts.size < MAX_WARNINGS) this.#texts.add(text);
    }
    return [...this.#texts].slice(known);
  }
}
