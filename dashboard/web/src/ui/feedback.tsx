import { CircleAlert, CircleCheck, Inbox, Info, TriangleAlert, type LucideIcon } from 'lucide-preact';
import { createContext, type ComponentChildren, type RenderableProps } from 'preact';
import { useContext, useEffect, useLayoutEffect, useState } from 'preact/hooks';
import { toApiError, type ApiError } from '../api/http';
import { refresh, type Query } from '../api/query';
import { sentence } from '../lib/format';
import { Store, useStore } from '../lib/store';
import { DocsLink } from './docs';
import { SupportLink } from './support';

export type Tone = 'neutral' | 'info' | 'good' | 'warn' | 'bad';

const icons = { neutral: Info, info: Info, good: CircleCheck, warn: TriangleAlert, bad: CircleAlert };

export function Notice({
  tone = 'info',
  action,
  children,
}: RenderableProps<{ tone?: Tone; action?: ComponentChildren }>) {
  const Icon = icons[tone];
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : undefined}>
      <Icon />
      <div>{children}</div>
      {action}
    </div>
  );
}

function explain({ code, message }: ApiError) {
  const text = message.replace(/^[a-z]+ /, sentence);
  // A cluster that is being deleted has the same code.
  return code === 'cluster_suspended' && text.endsWith('suspended') ? `${text}. An operator can reactivate it.` : text;
}

export function Failure({ error, retry, children }: RenderableProps<{ error: ApiError; retry?: () => void }>) {
  return (
    <Notice
      tone="bad"
      action={
        retry && (
          <button type="button" onClick={retry}>
            Try again
          </button>
        )
      }
    >
      {children} {explain(error)}
      {error.docs && !error.field && (
        <p>
          <DocsLink to={error.docs}>About this error</DocsLink>
        </p>
      )}
      {error.loginURL && (
        <p>
          <a href={error.loginURL}>Log in with single sign-on</a>
        </p>
      )}
      {error.paymentURL && (
        <p>
          <a href={error.paymentURL}>Add payment details</a>
        </p>
      )}
      {/\b(the|an) operator\b(?! key)/i.test(explain(error)) && (
        <p>
          <SupportLink />
        </p>
      )}
      {error.requestId && error.status >= 500 && <small>Request ID {error.requestId}</small>}
    </Notice>
  );
}

export function Empty({
  title,
  icon: Icon = Inbox,
  guide,
  children,
}: RenderableProps<{ title: string; icon?: LucideIcon; guide?: string }>) {
  return (
    <div class="empty">
      <Icon />
      <strong>{title}</strong>
      {children && <p>{children}</p>}
      <DocsLink to={guide}>Read the guide</DocsLink>
    </div>
  );
}

export const Skeleton = () => (
  <div class="skeleton" role="progressbar" aria-label="Loading">
    <i />
    <i />
    <i />
  </div>
);

interface LoadFailure {
  error: ApiError;
  /** When the data that is still shown was loaded. */
  at?: number;
}

const staleness = (at?: number) => (at ? `Not updated since ${new Date(at).toLocaleTimeString()}.` : 'Could not load.');

/** Repeating a request helps only if the network or a server failed. A 429 is repeated without a click. */
const worthRetrying = ({ error: { status } }: LoadFailure) => status < 400 || status >= 500;

function LoadFailures({ of }: { of: LoadFailure[] }) {
  const first = of.find((f) => f.at) ?? of[0];
  return first ? (
    <Failure error={first.error} retry={of.some(worthRetrying) ? refresh : undefined}>
      <strong>{staleness(first.at)}</strong>
    </Failure>
  ) : null;
}

const PageFailures = createContext<Store<LoadFailure[]> | undefined>(undefined);

const Banner = ({ failures }: { failures: Store<LoadFailure[]> }) => <LoadFailures of={useStore(failures)} />;

/** Shows the failed loads of all its children in one banner above them, since an outage fails them all. */
export function OneBanner({ children }: RenderableProps<object>) {
  const [failures] = useState(() => new Store<LoadFailure[]>([]));
  return (
    <PageFailures.Provider value={failures}>
      <Banner failures={failures} />
      {children}
    </PageFailures.Provider>
  );
}

/** Reports a failure to the page's banner and marks its place. It gives the cause only if the banner has another. */
function Reported({ error, at, to }: LoadFailure & { to: Store<LoadFailure[]> }) {
  useLayoutEffect(() => {
    const failure = { error, at };
    to.set([...to.get(), failure]);
    return () => to.set(to.get().filter((f) => f !== failure));
  }, [error, at, to]);
  const all = useStore(to);
  if (all.length < 2) return null;
  return (
    <small class="unavailable">
      {staleness(at)} {all.some((f) => f.error.message !== error.message) && explain(error)}
    </small>
  );
}

/** The query of the nearest Loaded. */
export const LoadedQuery = createContext<Query<unknown>>({});

/** Renders its children only from loaded data, so that a failed call can never look like zero or an empty list. */
export function Loaded<T>({ query, children }: { query: Query<T>; children: (data: T) => ComponentChildren }) {
  const { data, error, at, age } = query;
  const page = useContext(PageFailures);
  const computedAt = at && age && new Date(at - 1000 * age);
  return (
    <LoadedQuery.Provider value={query}>
      {error && (page ? <Reported error={error} at={at} to={page} /> : <LoadFailures of={[{ error, at }]} />)}
      {data === undefined ? !error && <Skeleton /> : children(data)}
      {computedAt instanceof Date && <p class="muted">Figures as of {computedAt.toLocaleTimeString()}.</p>}
    </LoadedQuery.Provider>
  );
}

const toasts = new Store<{ text: string; tone: Tone } | null>(null);

export const toast = (text: string, tone: Tone = 'good') => toasts.set({ text, tone });

export const toastFailure = (error: unknown) => toast(toApiError(error).message, 'bad');

export function ToastHost() {
  const current = useStore(toasts);
  useEffect(() => {
    if (!current) return;
    const timer = setTimeout(() => toasts.set(null), 7000);
    return () => clearTimeout(timer);
  }, [current]);
  return (
    <div class="toast" role="status">
      {current && <Notice tone={current.tone}>{current.text}</Notice>}
    </div>
  );
}
