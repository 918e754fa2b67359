import { ArrowUpRight, Menu, Moon, Search, Sun } from 'lucide-preact';
import { h, type ComponentChildren } from 'preact';
import { render } from 'preact-render-to-string';
import { prefix, type Heading, type Link, type Page, type Topic } from './page';

/** The navigation, and the URLs of the assets that every page has. */
interface Site {
  topics: Topic[];
  script: string;
  styles: string;
  icon: string;
  licenses: string;
  search: string;
}

const home: Link = { url: prefix, title: 'Overview' };

export const notFoundPage: Page = {
  url: `${prefix}404`,
  title: 'Page not found',
  outline: [],
  entries: [],
  body: (
    <>
      <h1>Page not found</h1>
      <p>
        This manual has no page at this address. It covers writing applications and managing your cluster; the pages on
        operating Queengate come with its installation.
      </p>
      <p>
        Start at the <a href={prefix}>overview</a>, or look something up in the{' '}
        <a href={`${prefix}api`}>API reference</a>.
      </p>
      <p class="needs-script">
        <button data-search="path">Search for similar pages</button>
      </p>
    </>
  ),
};

export function AnchoredHeading({ depth, id, children }: { depth: number; id?: string; children: ComponentChildren }) {
  const anchor = depth > 1 && <a class="anchor" href={`#${id ?? ''}`} aria-hidden="true" tabIndex={-1} />;
  return h(`h${depth}`, { id }, children, anchor);
}

export function renderPage(page: Page, site: Site) {
  const topic = site.topics.find(({ links }) => links.some((link) => link.url === page.url));
  return `<!doctype html>${render(
    <html lang="en">
      <head>
        <meta charset="utf-8" />
        <meta name="viewport" content="width=device-width, initial-scale=1" />
        <title>{page.url === prefix ? 'Queengate manual' : `${page.title} · Queengate manual`}</title>
        <link rel="icon" href={site.icon} />
        <link rel="stylesheet" href={site.styles} />
        {/* Not deferred, so that the theme and the language apply before the page is drawn. */}
        <script src={site.script} />
      </head>
      <body data-page={page.url.slice(prefix.length)}>
        <Header />
        <div class="columns">
          <Navigation topics={site.topics} current={page.url} />
          <main id="manual-content">
            {page.outline.length > 1 && (
              <details class="outline">
                <summary>On this page</summary>
                <Outline headings={page.outline.map((heading) => ({ ...heading, children: [] }))} />
              </details>
            )}
            {topic && <p class="topic">{topic.title}</p>}
            <article>{page.body}</article>
            <Neighbours links={[home, ...site.topics.flatMap(({ links }) => links)]} current={page.url} />
            <a class="licenses" href={site.licenses}>
              Licenses of this site's font and libraries
            </a>
          </main>
          {page.outline.length > 1 && (
            <nav class="outline" aria-label="On this page">
              <p>On this page</p>
              <Outline headings={page.outline} />
            </nav>
          )}
        </div>
        <SearchDialog index={site.search} />
      </body>
    </html>,
  )}`;
}

function Header() {
  return (
    <header>
      <a class="visually-hidden" href="#manual-content">
        Skip to the content
      </a>
      <button class="icon menu" popovertarget="manual-pages" aria-label="Menu">
        <Menu />
      </button>
      <a class="brand" href={prefix}>
        Queengate <span>Manual</span>
      </a>
      <button class="search-button needs-script" data-search aria-label="Search" aria-keyshortcuts="/ Control+K Meta+K">
        <Search />
        <span>Search</span>
        <kbd aria-hidden="true">/</kbd>
      </button>
      <a class="api-link" href={`${prefix}api`}>
        API reference
      </a>
      <a href={`${prefix}dashboard`}>
        Dashboard <ArrowUpRight />
      </a>
      <button class="icon needs-script" data-theme-switch aria-label="Switch theme">
        <Sun />
        <Moon />
      </button>
    </header>
  );
}

function Navigation({ topics, current }: { topics: Topic[]; current: string }) {
  const list = (links: Link[]) => (
    <ul>
      {links.map(({ url, title }) => (
        <li>
          <a href={url} aria-current={url === current ? 'page' : undefined}>
            {title}
          </a>
        </li>
      ))}
    </ul>
  );
  // As a popover, it opens on a phone without a script. Wider screens always show it.
  return (
    <nav id="manual-pages" aria-label="Pages" popover="auto">
      {list([home])}
      {topics.map(({ title, links }) => [<p>{title}</p>, list(links)])}
    </nav>
  );
}

function Outline({ headings }: { headings: (Link | Heading)[] }) {
  return (
    <ul>
      {headings.map((heading) => (
        <li>
          <a href={heading.url}>{heading.title}</a>
          {'children' in heading && heading.children.length > 0 && <Outline headings={heading.children} />}
        </li>
      ))}
    </ul>
  );
}

function Neighbours({ links, current }: { links: Link[]; current: string }) {
  const at = links.findIndex((link) => link.url === current);
  const neighbour = (rel: string, label: string, link?: Link) =>
    link && (
      <a rel={rel} href={link.url}>
        <small>{label}</small> {link.title}
      </a>
    );
  return at < 0 ? null : (
    <nav class="neighbours" aria-label="Previous and next page">
      {neighbour('prev', 'Previous', links[at - 1])}
      {neighbour('next', 'Next', links[at + 1])}
    </nav>
  );
}

function SearchDialog({ index }: { index: string }) {
  return (
    <dialog aria-label="Search" data-index={index}>
      <form method="dialog">
        <Search />
        <input
          type="text"
          role="combobox"
          aria-label="Search the manual"
          aria-controls="manual-results"
          aria-expanded="false"
          placeholder="A topic, error code, option or route"
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          maxLength={100}
        />
        <button>Close</button>
      </form>
      <div id="manual-results" role="listbox" aria-label="Results" />
      <p role="status" />
    </dialog>
  );
}
