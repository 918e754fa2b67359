// The manual for programs, such as coding agents: each page as Markdown, and their list in the format of llmstxt.org.
import type { Tokens } from 'marked';
import { imageURL, markdown, pageURL, resolve, type Sources } from './contents';
import { exampleAddress, prefix, type Topic } from './page';

/** The address of a page's Markdown. */
export const markdownURL = (url: string) => `${url === prefix ? `${prefix}index` : url}.md`;

/** Returns a page without its comments. Its links lead to Markdown, and those to files that are not served become text. */
export function plainPage(path: string, sources: Sources) {
  let text = sources.get(path) ?? '';
  void markdown.walkTokens(markdown.lexer(text), (token) => {
    if (token.type === 'html') text = text.replace(token.raw, token.block ? '\n' : '');
    if (token.type !== 'link' && token.type !== 'image') return;
    const { href, text: label } = token as Tokens.Link;
    const target = token.type === 'image' ? imageURL(path, href) : linkTarget(href, path, sources);
    // A label can span indented lines, so that the token's raw text is not in the source.
    if (target) text = text.replace(`](${href})`, () => `](${target})`);
    else text = text.replace(token.raw, () => label);
  });
  return text;
}

function linkTarget(href: string, page: string, sources: Sources) {
  const [, file = '', anchor = ''] = /^([^#]*)(.*)$/.exec(href) ?? [];
  if (file === `${prefix}api`) return markdownURL(file) + anchor;
  if (/^(https:\/\/|\/|#)/.test(href)) return href;
  const target = resolve(page, file);
  return sources.has(target) ? markdownURL(pageURL(target)) + anchor : undefined;
}

export function llmsText(topics: Topic[]) {
  const sections = topics.map(({ title, links }) =>
    [`## ${title}\n`, ...links.map((link) => `- [${link.title}](${markdownURL(link.url)})`)].join('\n'),
  );
  return `# Queengate

> Queengate is a message queue. Applications push jobs and messages to a cluster over HTTP or the Kafka protocol, and workers consume them.

Begin with the [index](${markdownURL(prefix)}), which says how to run the examples. In them, ${exampleAddress} stands for the address of this site.
[/openapi.json](/openapi.json) describes the HTTP API.

${sections.join('\n\n')}
`;
}
