// Builds the tenants' manual from docs/ and the OpenAPI documents. The Go package dashboard/manual embeds the result.
import { build } from 'esbuild';
import { readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { apiPage, type Documents } from './api';
import { pageURL, readContents } from './contents';
import { notFoundPage, renderPage } from './layout';
import { markdownPage } from './markdown';
import { addAsset, addFile, writeFiles } from './output';
import { prefix } from './page';
import { llmsText, markdownURL, plainPage } from './plain';
import { plainAPI } from './plain-api';

const { outputFiles } = await build({
  entryPoints: { manual: 'manual/browser/main.ts' },
  outdir: 'assets',
  publicPath: `${prefix}assets`,
  entryNames: '[name]-[hash]',
  loader: { '.woff2': 'file', '.svg': 'file' },
  target: ['chrome123', 'firefox124', 'safari17.5'],
  legalComments: 'none',
  bundle: true,
  minify: true,
  write: false,
});
const bundled = outputFiles.map((file) => addFile(`assets/${basename(file.path)}`, file.contents));

function bundledFile(extension: string) {
  const url = bundled.find((url) => url.endsWith(extension));
  if (!url) throw new Error(`the bundle has no ${extension} file`);
  return url;
}

const licenses = [
  '@fontsource-variable/inter/LICENSE',
  'lucide-preact/LICENSE',
  'minisearch/LICENSE.txt',
  'porter2/LICENSE',
  'preact/LICENSE',
]
  .map((path) => `${path}\n\n${readFileSync(`node_modules/${path}`, 'utf8')}`)
  .join('\n\n');

const { topics, sources } = readContents();
const documents = JSON.parse(readFileSync('../../bin/openapi.json', 'utf8')) as Documents;
const pages = [apiPage(documents), ...[...sources.keys()].map((path) => markdownPage(path, sources))];
addFile('llms.txt', llmsText(topics));
addFile('api.md', plainAPI(documents));
for (const path of sources.keys()) addFile(markdownURL(pageURL(path)).slice(prefix.length), plainPage(path, sources));
const site = {
  topics,
  script: bundledFile('.js'),
  styles: bundledFile('.css'),
  icon: bundledFile('.svg'),
  licenses: addAsset('licenses.txt', licenses),
  search: addAsset('search.json', JSON.stringify(pages.flatMap((page) => page.entries))),
};
// The index comes last, because make and the gateway take it as the sign of a complete build.
for (const page of [notFoundPage, ...pages])
  addFile(`${page.url.slice(prefix.length) || 'index'}.html`, renderPage(page, site));
console.log(`manual: ${pages.length} pages, ${Math.round(writeFiles() / 1000)} KB`);
