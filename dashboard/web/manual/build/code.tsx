import hljs from 'highlight.js/lib/core';
import bash from 'highlight.js/lib/languages/bash';
import csharp from 'highlight.js/lib/languages/csharp';
import go from 'highlight.js/lib/languages/go';
import http from 'highlight.js/lib/languages/http';
import java from 'highlight.js/lib/languages/java';
import javascript from 'highlight.js/lib/languages/javascript';
import json from 'highlight.js/lib/languages/json';
import php from 'highlight.js/lib/languages/php';
import powershell from 'highlight.js/lib/languages/powershell';
import python from 'highlight.js/lib/languages/python';
import ruby from 'highlight.js/lib/languages/ruby';
import rust from 'highlight.js/lib/languages/rust';
import sql from 'highlight.js/lib/languages/sql';
import typescript from 'highlight.js/lib/languages/typescript';
import yaml from 'highlight.js/lib/languages/yaml';
import type { MarkedToken, Tokens } from 'marked';
import type { ComponentChildren } from 'preact';
import { exampleAddress } from './page';

const grammars = {
  bash,
  csharp,
  go,
  http,
  java,
  javascript,
  json,
  php,
  powershell,
  python,
  ruby,
  rust,
  sql,
  typescript,
  yaml,
};
for (const [name, grammar] of Object.entries(grammars)) hljs.registerLanguage(name, grammar);
hljs.registerAliases('shell', { languageName: 'bash' });

/** The languages between which a reader chooses. */
const choices = ['ts', 'python', 'go'];

const isShell = ({ lang }: Tokens.Code) => lang === 'sh' || lang === 'shell';
const label = (block: Tokens.Code) => (isShell(block) ? 'Shell' : (hljs.getLanguage(block.lang ?? '')?.name ?? 'Text'));

/** Whether a script points URL at another server, such as one that it starts for a test. */
export const redefinesURL = (block: Tokens.Code) =>
  isShell(block) && /\bURL=/.test(block.text.replaceAll(`URL=${exampleAddress}`, ''));

/** Replaces each run of blocks in different languages of `choices` with an array of them. */
export function groupLanguages(tokens: MarkedToken[]) {
  const grouped: (MarkedToken | Tokens.Code[])[] = [];
  for (const token of tokens) {
    const last = grouped.at(-1);
    if (token.type === 'space') continue;
    if (token.type !== 'code' || !choices.includes(token.lang ?? '')) grouped.push(token);
    else if (Array.isArray(last) && last.every((block) => block.lang !== token.lang)) last.push(token);
    else grouped.push([token]);
  }
  return grouped.flatMap((entry) => (Array.isArray(entry) && entry.length === 1 ? entry : [entry]));
}

/** Text in which the browser shows the installation's address. */
export function WithAddress({ text }: { text: string }) {
  return text.split(exampleAddress).map((part, i) => [i > 0 && <span data-address>{exampleAddress}</span>, part]);
}

/** Each block has all the tabs, with its own selected, so a style sheet can apply the choice before the page is drawn. */
export function LanguageGroup({ blocks }: { blocks: Tokens.Code[] }) {
  const absent = choices.filter((lang) => blocks.every((block) => block.lang !== lang));
  return (
    <div class="languages">
      {blocks.map((block, i) => (
        <CodeBlock block={block} shownFor={[block.lang, ...(i === 0 ? absent : [])].join(' ')}>
          <div role="group" aria-label="Language">
            {blocks.map((tab) => (
              <button data-choose={tab.lang} aria-pressed={tab === block}>
                {label(tab)}
              </button>
            ))}
          </div>
        </CodeBlock>
      ))}
    </div>
  );
}

interface CodeBlockProps {
  block: Tokens.Code;
  /** The page gives URL another value, so $URL is not the installation's address. */
  ownURL?: boolean;
  shownFor?: string;
  children?: ComponentChildren;
}

export function CodeBlock({ block, ownURL, shownFor, children }: CodeBlockProps) {
  const { text, lang = '' } = block;
  const language = hljs.getLanguage(lang) && lang;
  const address = (placeholder: string) => `<span data-address>${placeholder}</span>`;
  // highlight.js escapes the code.
  let html = language && hljs.highlight(text, { language }).value.replaceAll(exampleAddress, address);
  if (isShell(block) && !ownURL) html = html?.replace(/\$URL\b|\$\{URL\}/g, address);
  return (
    <div class="code" data-shown-for={shownFor}>
      <div class="code-bar">
        {children ?? <span>{label(block)}</span>}
        <button data-copy aria-live="polite">
          Copy
        </button>
      </div>
      <pre tabIndex={0} data-shell={isShell(block) || undefined}>
        {html ? (
          <code dangerouslySetInnerHTML={{ __html: html }} />
        ) : (
          <code>
            <WithAddress text={text} />
          </code>
        )}
      </pre>
      {!ownURL && /env\.URL\b|(environ\[|[gG]etenv\()["']URL["']/.test(text) && (
        <p>
          Before you run it:{' '}
          <code>
            <WithAddress text={`export URL=${exampleAddress} KEY=your-api-key`} />
          </code>
        </p>
      )}
    </div>
  );
}
