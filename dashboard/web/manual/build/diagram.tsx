import { renderMermaidSVG } from 'beautiful-mermaid';

const subgraph = /^( *)subgraph [^]*?^\1end$/gm;

/** Draws a Mermaid diagram as inline SVG, which the manual's style sheet colours. */
export function Diagram({ source }: { source: string }) {
  // The library takes a node's label from its first mention, so the subgraphs that define nodes go before the edges.
  const [type, ...rest] = source.replace(subgraph, '').split('\n');
  const svg = renderMermaidSVG([type, ...(source.match(subgraph) ?? []), ...rest].join('\n'), {
    padding: 4,
    layerSpacing: 24,
  })
    // The content security policy forbids inline styles, and these would load a font from another host.
    .replace(/<style>[^]*?<\/style>| style="[^"]*"/g, '');
  return <div class="diagram" tabIndex={0} dangerouslySetInnerHTML={{ __html: svg }} />;
}
