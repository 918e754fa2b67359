import type { RenderableProps } from 'preact';
import { useEffect } from 'preact/hooks';
import type { LoginOptions } from '../api/accounts';
import { send } from '../api/http';
import { standalone } from '../api/session';
import { Store, useStore } from '../lib/store';

const url = new Store<string | undefined>(undefined);
let requested = standalone;

/** Links to the operator's support, if there is an address for it. */
export function SupportLink({ children = 'Contact support' }: RenderableProps<object>) {
  useEffect(() => {
    if (requested) return;
    requested = true;
    send<LoginOptions>('GET', '/auth/config').then(
      (options) => url.set(options.support_url),
      () => (requested = false), // the next link tries again
    );
  }, []);
  const to = useStore(url);
  return to ? (
    <a href={to} target="_blank" rel="noreferrer">
      {children}
    </a>
  ) : null;
}
