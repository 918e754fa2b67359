import { CircleAlert, CircleCheck, Inbox, Info, TriangleAlert, type LucideIcon } from 'lucide-preact';
import type { ComponentChildren, RenderableProps } from 'preact';
import { useEffect } from 'preact/hooks';
import { ageOf, type ApiError } from '../api/http';
import { refresh, type Query } from '../api/query';
import { sentence } from '../lib/format';
import { Store, useStore } from '../lib/store';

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

export function Failure({ error, retry, children }: RenderableProps<{ error: ApiError; retry?: () => void }>) {
  return (
    <Notice
      tone="bad"
      action={
        retry && (
          <button type="button" onClick={retry}>
            Retry
          </button>
        )
      }
    >
      {children} {error.message.replace(/^[a-z]+ /, sentence)}
      {error.requestId && error.status >= 500 && <small>Request ID {error.requestId}</small>}
    </Notice>
  );
}

export function Empty({ title, icon: Icon = Inbox, children }: RenderableProps<{ title: string; icon?: LucideIcon }>) {
  return (
    <div class="empty">
      <Icon />
      <strong>{title}</strong>
      {children && <p>{children}</p>}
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

/** Renders its children only from loaded data, so that a failed call can never look like zero or an empty list. */
export function Loaded<T>({
  query: { data, error, at },
  children,
}: {
  query: Query<T>;
  children: (data: T) => ComponentChildren;
}) {
  const computedAt = at && ageOf(data) && new Date(at - 1000 * ageOf(data));
  return (
    <>
      {error && (
        <Failure error={error} retry={refresh}>
          <strong>{at ? `Not updated since ${new Date(at).toLocaleTimeString()}.` : 'Could not load.'}</strong>
        </Failure>
      )}
      {data === undefined ? !error && <Skeleton /> : children(data)}
      {computedAt instanceof Date && <p class="muted">Figures as of {computedAt.toLocaleTimeString()}.</p>}
    </>
  );
}

const toasts = new Store<{ text: string; tone: Tone } | null>(null);

export const toast = (text: string, tone: Tone = 'good') => toasts.set({ text, tone });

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
