import { BookOpen, ChevronLeft, type LucideIcon } from 'lucide-preact';
import type { ComponentChildren, RenderableProps } from 'preact';
import { useContext, useEffect } from 'preact/hooks';
import { here, href, type Params } from '../lib/router';
import { DocsLink, PageGuide } from './docs';
import { OneBanner } from './feedback';
import { SupportLink } from './support';

interface Heading {
  title: string;
  about?: ComponentChildren;
  actions?: ComponentChildren;
}

function useTitle(title: string) {
  useEffect(() => {
    document.title = `${title} · Queengate`;
  }, [title]);
}

export function Page({
  title,
  about,
  actions,
  parent,
  children,
}: RenderableProps<Heading & { parent?: [label: string, page: string, params?: Params] }>) {
  useTitle(title);
  const guide = useContext(PageGuide);
  return (
    <div class="stack">
      <div class="page-header">
        <div>
          {parent && (
            <a class="row" rel="up" href={href(parent[1], parent[2])}>
              <ChevronLeft />
              {parent[0]}
            </a>
          )}
          <div class="page-title">
            <h1>{title}</h1>
            <DocsLink to={guide} class="row">
              <BookOpen />
              Guide
            </DocsLink>
          </div>
          {about && <p class="muted">{about}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </div>
      <OneBanner>{children}</OneBanner>
    </div>
  );
}

/** A page whose whole content is one card. */
export const CardPage: typeof Page = ({ children, ...page }) => (
  <Page {...page}>
    <Card>{children}</Card>
  </Page>
);

/** The frame of pages shown before login. */
export function Entrance({ title, children }: RenderableProps<{ title: string }>) {
  useTitle(title);
  return (
    <main class="entrance">
      <div class="brand">Queengate</div>
      <div class="card">
        <div class="stack">
          <h1>{title}</h1>
          {children}
        </div>
      </div>
      <div class="row">
        <DocsLink to="/docs/">Manual</DocsLink>
        <SupportLink />
      </div>
    </main>
  );
}

export function Card({ id, title, about, actions, children }: RenderableProps<Partial<Heading> & { id?: string }>) {
  return (
    <section class="card" id={id}>
      {title && (
        <header>
          <div>
            <h2>{title}</h2>
            {about && <small>{about}</small>}
          </div>
          {actions && <div class="row">{actions}</div>}
        </header>
      )}
      {children}
    </section>
  );
}

interface StatProps {
  label: string;
  value: string;
  note?: string;
  link?: string;
  /** Marks the tile whose link is open. */
  current?: boolean;
}

/** One figure inside a `<dl class="stats">`. With `link`, the whole tile leads there. */
export function Stat({ label, value, note, link, current }: StatProps) {
  return (
    <div class="card">
      <dt>
        {link ? (
          <a href={link} aria-current={current || undefined}>
            {label}
          </a>
        ) : (
          label
        )}
      </dt>
      <dd>
        <strong>{value}</strong>
        <small>{note}</small>
      </dd>
    </div>
  );
}

export function Facts({ of }: { of: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts">
      {Object.entries(of).map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value ?? '–'}</dd>
        </div>
      ))}
    </dl>
  );
}

export const FactsCard: typeof Facts = ({ of }) => (
  <Card>
    <Facts of={of} />
  </Card>
);

/** Links that switch one query parameter. */
export function Segmented({
  param,
  value,
  options,
  link = here,
}: {
  param: string;
  value: string;
  options: Record<string, string>;
  link?: (params: Params) => string;
}) {
  return (
    <div class="segmented">
      {Object.entries(options).map(([key, label]) => (
        <a key={key} href={link({ [param]: key })} aria-current={key === value || undefined}>
          {label}
        </a>
      ))}
    </div>
  );
}

export function IconButton({ icon: Icon, label, onClick }: { icon: LucideIcon; label: string; onClick: () => void }) {
  return (
    <button type="button" class="icon" aria-label={label} title={label} onClick={onClick}>
      <Icon />
    </button>
  );
}
