import { Check, Copy } from 'lucide-preact';
import type { RenderableProps } from 'preact';
import { useRef, useState } from 'preact/hooks';
import { ago, sentence } from '../lib/format';
import type { Tone } from './feedback';
import { IconButton } from './layout';

export function Badge({ tone = 'neutral', children }: RenderableProps<{ tone?: Tone }>) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export const Badges = ({ of }: { of: string[] }) => (
  <span class="row">
    {of.map((name) => (
      <Badge key={name}>{name}</Badge>
    ))}
  </span>
);

const statuses: [Tone, string[]][] = [
  ['good', ['active', 'delivered', 'done', 'ready', 'stable', 'connected']],
  ['info', ['processing', 'running', 'replayed', 'shadow']],
  ['warn', ['behind', 'retrying', 'grace', 'draining', 'push_blocked', 'export_only', 'degraded', 'paused', 'ejected']],
  ['bad', ['stopped', 'blocked', 'failing']],
  [
    'bad',
    [
      'dead',
      'dead_letter',
      'failed',
      'suspended',
      'deleting',
      'down',
      'database_down',
      'key_rejected',
      'wrong_database',
    ],
  ],
];

export function Status({ of }: { of: string }) {
  return <Badge tone={statuses.find(([, names]) => names.includes(of.toLowerCase()))?.[0]}>{sentence(of)}</Badge>;
}

const thisYear = new Intl.DateTimeFormat('en', {
  month: 'short',
  day: 'numeric',
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
});
const otherYear = new Intl.DateTimeFormat('en', { dateStyle: 'medium', timeStyle: 'short', hourCycle: 'h23' });

/** A time in the browser's zone. The tooltip has the exact value. */
export function Time({ at, absent = '–' }: { at?: string | null; absent?: string }) {
  if (!at) return <span class="muted">{absent}</span>;
  const date = new Date(at);
  return (
    <time dateTime={at} title={at}>
      {(date.getFullYear() === new Date().getFullYear() ? thisYear : otherYear).format(date)}
    </time>
  );
}

/** A small line such as "Until May 3", or nothing without a time. */
export const TimeNote = ({ label, at }: { label?: string; at?: string | null }) =>
  at ? (
    <small>
      {label} <Time at={at} />
    </small>
  ) : null;

/** A past time, both relative and exact. */
export function Ago({ at }: { at?: string | null }) {
  if (!at) return <Time />;
  return (
    <>
      {ago(at)}
      <TimeNote at={at} />
    </>
  );
}

export function Meter({ label, share, tone = 'info' }: { label: string; share: number; tone?: Tone }) {
  const percent = Math.round(100 * Math.max(0, Math.min(1, share)));
  return (
    <div class={`meter ${tone}`} role="meter" aria-label={label} aria-valuenow={percent}>
      <div style={{ width: `${percent}%` }} />
    </div>
  );
}

export function Code({ label, text, whole }: { label: string; text: string; whole?: boolean }) {
  const [copied, setCopied] = useState<string>();
  const block = useRef<HTMLPreElement>(null);
  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setCopied(text);
    } catch {
      // Pages on plain HTTP have no clipboard access. Select the text so that the user can copy it.
      if (block.current) getSelection()?.selectAllChildren(block.current);
    }
  }
  return (
    <div class={whole ? 'code whole' : 'code'}>
      <pre ref={block} tabIndex={0} role="group" aria-label={label}>
        {text}
      </pre>
      <IconButton
        icon={copied === text ? Check : Copy}
        label={copied === text ? 'Copied' : 'Copy'}
        onClick={() => void copy()}
      />
    </div>
  );
}
