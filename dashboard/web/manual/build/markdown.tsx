import GithubSlugger from 'github-slugger';
import type { MarkedToken, Token, Tokens } from 'marked';
import { existsSync } from 'node:fs';
import type { ComponentChildren } from 'preact';
import { CodeBlock, groupLanguages, LanguageGroup, redefinesURL, WithAddress } from './code';
import { docs, imageURL, markdown, pageURL, plainText, resolve, type Sources } from './contents';
import { Diagram } from './diagram';
import { AnchoredHeading } from './layout';
import type { Heading, Page, SearchEntry } from './page';

/** On a phone, a table with more characters in a row shows each row's cells below each other. */
const maxNarrowRow = 50;

/** Renders a served page. Tokens become elements, so none of the page's text can become markup. */
export function markdownPage(path: string, sources: Sources): Page {
  const url = pageURL(path);
  const blocks = markdown.lexer(sources.get(path) ?? '').filter((t) => t.type !== 'space') as MarkedToken[];
  const ids = assignIDs(blocks);
  const ownURL = blocks.some((block) => block.type === 'code' && redefinesURL(block));

  /** Returns nothing for a link to a file that is not served. */
  function linkTarget(href: string) {
    if (/^(https:\/\/|\/(?!\/)|#)/.test(href)) return href;
    const [, file = '', anchor = ''] = /^([^#]*)(.*)$/.exec(href) ?? [];
    const target = resolve(path, file);
    // A link to a missing guide stays a link, so that the test of the site reports it.
    const missing = /^guides\/[\w-]+\.md$/.test(target) && !existsSync(docs + target);
    return sources.has(target) || missing ? pageURL(target) + anchor : undefined;
  }

  function renderAll(tokens: Token[] = []): ComponentChildren {
    return groupLanguages(tokens as MarkedToken[]).map((token) =>
      Array.isArray(token) ? <LanguageGroup blocks={token} /> : render(token),
    );
  }

  function render(token: MarkedToken): ComponentChildren {
    switch (token.type) {
      case 'heading':
        return (
          <AnchoredHeading depth={token.depth} id={ids.get(token)}>
            {renderAll(token.tokens)}
          </AnchoredHeading>
        );
      case 'paragraph':
        return <p>{renderAll(token.tokens)}</p>;
      case 'blockquote':
        return <blockquote>{renderAll(token.tokens)}</blockquote>;
      case 'list': {
        const items = token.items.map((item) => <li>{renderAll(item.tokens)}</li>);
        return token.ordered ? <ol start={Number(token.start)}>{items}</ol> : <ul>{items}</ul>;
      }
      case 'table':
        return renderTable(token);
      case 'code':
        return token.lang === 'mermaid' ? <Diagram source={token.text} /> : <CodeBlock block={token} ownURL={ownURL} />;
      case 'link': {
        const href = linkTarget(token.href);
        return href ? <a href={href}>{renderAll(token.tokens)}</a> : renderAll(token.tokens);
      }
      case 'image':
        return <img src={imageURL(path, token.href)} alt={token.text} loading="lazy" />;
      case 'strong':
      case 'em':
      case 'del':
        return <token.type>{renderAll(token.tokens)}</token.type>;
      case 'codespan':
        return (
          <code class={token.text.length <= 30 ? 'short' : undefined}>
            <WithAddress text={token.text} />
          </code>
        );
      case 'html': // a comment
        return null;
      case 'br':
      case 'hr':
        return <token.type />;
      case 'text':
        return token.tokens ? renderAll(token.tokens) : token.text;
      default:
        return 'text' in token ? token.text : null;
    }
  }

  function renderTable({ header, rows }: Tokens.Table) {
    const align = (cell: Tokens.TableCell) => cell.align ?? undefined;
    const labels = header.map((cell) => plainText(cell.tokens) || undefined);
    const stacks = rows.some((row) => row.map((cell) => plainText(cell.tokens)).join('').length > maxNarrowRow);
    // Some browsers drop a table's implicit roles when its rows are stacked.
    return (
      <div class={stacks ? 'table stacks' : 'table'} tabIndex={0}>
        <table role="table">
          <thead role="rowgroup">
            <tr role="row">
              {header.map((cell) =>
                cell.text ? (
                  <th role="columnheader" class={align(cell)}>
                    {renderAll(cell.tokens)}
                  </th>
                ) : (
                  <td role="cell" />
                ),
              )}
            </tr>
          </thead>
          <tbody role="rowgroup">
            {rows.map((row) => (
              <tr role="row" id={ids.get(row)}>
                {row.map((cell, i) => (
                  <td role="cell" class={align(cell)} data-label={labels[i]}>
                    {renderAll(cell.tokens)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    );
  }

  const title = plainText(blocks.filter((block) => block.type === 'heading').slice(0, 1)) || path;
  return {
    url,
    title,
    body: renderAll(blocks),
    outline: outlineOf(blocks, ids),
    entries: searchEntries(blocks, ids, { url, title, page: title, text: '' }),
  };
}

type IDs = Map<Token | Tokens.TableCell[], string>;

/** Headings get GitHub's anchors. A row gets the code that it starts with, also after a status, unless that id is taken. */
function assignIDs(blocks: MarkedToken[]) {
  const slugger = new GithubSlugger();
  const ids: IDs = new Map();
  for (const block of blocks) if (block.type === 'heading') ids.set(block, slugger.slug(plainText([block])));
  for (const row of blocks.flatMap((block) => (block.type === 'table' ? block.rows : []))) {
    const id = /^(?:\d{3} )?`([^`]+)`/.exec(row[0]?.text ?? '')?.[1];
    if (id && ![...ids.values()].includes(id)) ids.set(row, id);
  }
  return ids;
}

const fragment = (id = '') => `#${encodeURIComponent(id)}`;

function outlineOf(blocks: MarkedToken[], ids: IDs) {
  const outline: Heading[] = [];
  for (const block of blocks) {
    if (block.type !== 'heading') continue;
    const link = { url: fragment(ids.get(block)), title: plainText([block]) };
    if (block.depth === 2) outline.push({ ...link, children: [] });
    if (block.depth === 3) outline.at(-1)?.children.push(link);
  }
  return outline;
}

/** A row can name an option once for each SDK, as in "Backoff, backoff, backoff". */
const withoutRepeats = (names: string) =>
  [...new Map(names.split(', ').map((name) => [name.toLowerCase(), name])).values()].join(', ');

const keywordsIn = (source = '') => /<!--\s*keywords:\s*([^]*?)\s*-->/.exec(source)?.[1]?.split(/,\s*/);

function searchEntries(blocks: MarkedToken[], ids: IDs, top: SearchEntry) {
  const entries = [top];
  let section = top;
  for (const block of blocks) {
    if (block.type === 'heading') {
      if (block.depth === 1) continue;
      section = { url: top.url + fragment(ids.get(block)), page: top.page, title: plainText([block]), text: '' };
      entries.push(section);
    } else if (block.type === 'html') {
      section.keywords ??= keywordsIn(block.raw);
    } else if (block.type === 'table') {
      for (const row of block.rows) {
        const [first = '', ...rest] = row.map((cell) => plainText(cell.tokens));
        const title = withoutRepeats(first);
        const text = rest.filter(Boolean).join(' · ');
        const keywords = keywordsIn(row.at(-1)?.text);
        if (ids.has(row))
          entries.push({ url: top.url + fragment(ids.get(row)), page: top.page, title, text, keywords, detail: true });
        else section.text += `${title}: ${text} `;
      }
    } else {
      section.text += `${plainText([block])} `;
    }
  }
  return entries;
}
