import { createContext, type RenderableProps } from 'preact';
import { standalone } from '../api/session';

/** The path of the open page's guide, which `Page` links to. */
export const PageGuide = createContext<string | undefined>(undefined);

/** Links to the manual, in a new tab so that a form keeps its input. Only gateways serve the manual. */
export function DocsLink({ to, class: className, children }: RenderableProps<{ to?: string; class?: string }>) {
  return standalone || !to?.startsWith('/docs/') ? null : (
    <a class={className} href={to} target="_blank">
      {children}
    </a>
  );
}
