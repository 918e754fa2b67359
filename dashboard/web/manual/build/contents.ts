import { Marked, type Token, type Tokens } from 'marked';
import { existsSync, readFileSync } from 'node:fs';
import { posix } from 'node:path';
import { addAsset } from './output';
import { prefix, type Topic } from './page';

export const docs = '../../docs/';
const index = 'guides/README.md';

/** The Markdown of the served pages, by their path below docs/. */
export type Sources = Map<string, string>;

const comment = /^<!--[^]*?-->\n*/;

// Raw HTML other than comments is not recognized, so it is escaped like any text. Bare addresses stay text too.
export const markdown = new Marked({
  tokenizer: {
    html(source) {
      const raw = comment.exec(source)?.[0];
      return raw ? { type: 'html', raw, text: '', pre: false, block: true } : undefined;
    },
    tag(source) {
      const raw = comment.exec(source)?.[0];
      return raw ? { type: 'html', raw, text: '', inLink: false, inRawBlock: false, block: false } : undefined;
    },
    url: () => undefined,
  },
});

export const pageURL = (path: string) => prefix + (path === index ? '' : path.replace(/\.md$/, ''));

/** Resolves a relative link of a page to a path below docs/. */
export const resolve = (page: string, file: string) => (file ? posix.join(posix.dirname(page), file) : page);

/** Adds a page's image to the site, and returns its address. */
export function imageURL(page: string, href: string) {
  const file = docs + resolve(page, href);
  return existsSync(file) ? addAsset(file, readFileSync(file)) : href;
}

/** The text of tokens without markup and code blocks. */
export function plainText(tokens: Token[]): string {
  return tokens
    .map((token) => {
      if (token.type === 'code') return ' ';
      if (token.type === 'list') return (token as Tokens.List).items.map((item) => plainText(item.tokens)).join(' ');
      if ('tokens' in token && token.tokens) return plainText(token.tokens);
      return 'text' in token ? String(token.text) : ' ';
    })
    .join('')
    .replace(/\s+/g, ' ');
}

/** Reads the tenants' index and the pages that it lists. Its headings and lists are the navigation. */
export function readContents() {
  // The API reference has no Markdown file. It goes before the first reference page that the index lists.
  const text = readFileSync(docs + index, 'utf8').replace(
    /^(?=- \[.*\]\(\.\.\/reference\/)/m,
    `- [API reference](${prefix}api)\n`,
  );
  const sources: Sources = new Map();
  const topics: Topic[] = [];
  for (const block of markdown.lexer(text)) {
    if (block.type === 'heading') topics.push({ title: plainText([block]), links: [] });
    if (block.type !== 'list') continue;
    void markdown.walkTokens([block], (token) => {
      if (token.type !== 'link') return;
      const { href } = token as Tokens.Link;
      const path = resolve(index, href.replace(/#.*/, ''));
      const isNewPage = /^(guides|reference)\/.*\.md$/.test(path) && path !== index && !sources.has(path);
      if (isNewPage && existsSync(docs + path)) sources.set(path, readFileSync(docs + path, 'utf8'));
      else if (!href.startsWith(prefix)) return;
      topics.at(-1)?.links.push({ url: isNewPage ? pageURL(path) : href, title: plainText([token]) });
    });
  }
  sources.set(index, text);
  return { sources, topics: topics.filter((topic) => topic.links.length > 0) };
}
