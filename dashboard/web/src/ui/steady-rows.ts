import { useContext, useRef, useState } from 'preact/hooks';
import { LoadedQuery } from './feedback';

/** New rows are appended to a held table only up to this length, or to the length of the fresh list. */
const maxHeldRows = 50;

// A touch screen keeps :hover on the last element that was tapped.
const inUse = (body: HTMLElement | null) =>
  !!body?.querySelector(matchMedia('(hover: hover)').matches ? ':hover, :focus-visible' : ':focus-visible');

/**
 * Keeps a background poll from moving rows under the pointer or the keyboard focus. Such rows are updated in place,
 * new ones go last, and those that have left the list stay, marked as gone. The user's own changes show at once.
 */
export function useSteadyRows<T>(rows: T[], rowId: (row: T) => unknown) {
  const { at, polled } = useContext(LoadedQuery);
  const body = useRef<HTMLElement | null>(null);
  const last = useRef({ at, ids: '', shown: new Map<string, T>() });
  const [, render] = useState({});

  const fresh = new Map<string, T>();
  for (const row of rows) {
    const id = JSON.stringify([rowId(row)]);
    fresh.set(fresh.has(id) ? `${id}${fresh.size}` : id, row);
  }
  const ids = [...fresh.keys()].join();
  const byUser = at === last.current.at ? ids !== last.current.ids : !polled;
  const held = !byUser && inUse(body.current);
  const length = Math.max(maxHeldRows, fresh.size, last.current.shown.size);
  const shown = held ? new Map([...new Map([...last.current.shown, ...fresh])].slice(0, length)) : fresh;
  last.current = { at, ids, shown };

  // The timer lets the focus arrive at its next element first.
  const release = () => held && setTimeout(() => render({}));
  return {
    shown: [...shown].map(([id, row]) => ({ id, row, gone: !fresh.has(id) })),
    bodyProps: {
      ref: (element: HTMLElement | null) => void (body.current = element),
      onPointerLeave: release,
      onFocusOut: release,
    },
  };
}
