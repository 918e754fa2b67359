// Compiles src/ into ../static/dist, which the Go package embeds.
import { build } from 'esbuild';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename } from 'node:path';
import { gzipSync } from 'node:zlib';

const maxGzippedBytes = 200_000;
const dist = '../static/dist';

const { outputFiles, metafile } = await build({
  entryPoints: ['src/main.tsx'],
  outdir: `${dist}/assets`,
  publicPath: '/dashboard/assets',
  entryNames: '[name]-[hash]',
  loader: { '.woff2': 'file', '.svg': 'file' },
  target: ['chrome123', 'firefox124', 'safari17.5'],
  format: 'esm',
  legalComments: 'none',
  bundle: true,
  minify: true,
  metafile: true,
  write: false,
});

/** @param {string} extension */
function output(extension) {
  const file = outputFiles.find((f) => f.path.endsWith(extension));
  if (!file) throw new Error(`the build has no ${extension} file`);
  return { url: `/dashboard/assets/${basename(file.path)}`, contents: file.contents };
}

const size = gzipSync(output('.js').contents).length;
if (size > maxGzippedBytes) throw new Error(`JavaScript is ${size} bytes gzipped; the limit is ${maxGzippedBytes}`);

rmSync(dist, { recursive: true, force: true });
mkdirSync(`${dist}/assets`, { recursive: true });
for (const file of outputFiles) writeFileSync(file.path, file.contents);

const bundled = new Set(
  Object.keys(metafile.inputs).flatMap((path) => /(?<=^node_modules\/)(?:@[^/]+\/)?[^/]+/.exec(path) ?? []),
);
const licenses = [...bundled].map((name) => `${name}\n\n${readFileSync(`node_modules/${name}/LICENSE`, 'utf8')}`);
writeFileSync(`${dist}/assets/licenses.txt`, licenses.join('\n\n'));

for (const server of ['gateway', 'broker']) {
  writeFileSync(
    `${dist}/${server}.html`,
    `<!doctype html>
<html lang="en" data-server="${server}">
  <head>
    <meta charset="utf-8">
    <meta name="viewport" content="width=device-width, initial-scale=1">
    <title>Queengate</title>
    <link rel="icon" href="${output('.svg').url}">
    <link rel="stylesheet" href="${output('.css').url}">
    <script type="module" src="${output('.js').url}"></script>
  </head>
  <body><noscript>The Queengate dashboard needs JavaScript.</noscript></body>
</html>
`,
  );
}
console.log(`dashboard: ${Math.round(size / 1000)} KB of JavaScript gzipped (limit ${maxGzippedBytes / 1000} KB)`);
