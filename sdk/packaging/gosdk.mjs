// Builds the source archive of the Go SDK and queenctl: a module with the files that list-go-sources.sh has listed.
import { readFileSync } from 'node:fs';
import { gzipSync } from 'fflate';
import { packTar } from 'modern-tar';
import { guide } from './guide.mjs';

/** @param {string} path */
const lines = (path) => readFileSync(path, 'utf8').trim().split('\n');

const listed = lines('sdk/packaging/go-sources.txt');
const sources = listed.filter((line) => !line.includes('@'));
const modules = listed.filter((line) => /^[^:]+@/.test(line)).map((line) => line.replace('@', ' '));
// go.mod leaves these out, because it would raise the application's own versions of them.
const engineModules = listed.filter((line) => line.startsWith('engine:')).map((line) => line.slice('engine:'.length));

function goMod() {
  const header = lines('go.mod').filter((line) => /^(module|go) /.test(line));
  return `${header.join('\n\n')}\n\nrequire (\n${modules.map((module) => `\t${module}\n`).join('')})\n`;
}

function goSum() {
  const all = [...modules, ...engineModules.map((module) => module.replace('@', ' '))];
  const needed = lines('go.sum').filter((line) => all.includes(line.replace(/(\/go\.mod)? h1:.*/, '')));
  return `${needed.join('\n')}\n`;
}

/**
 * Returns the archive's bytes, which depend only on the arguments and the source.
 * @param {string} folder The folder that it unpacks to.
 * @param {string} version What queenctl reports.
 */
export async function goArchive(folder, version) {
  const files = {
    ...Object.fromEntries(['LICENSE', ...sources].map((name) => [name, readFileSync(name)])),
    'README.md': readFileSync('sdk/packaging/go/README.md'),
    'install.sh': readFileSync('sdk/packaging/go/install.sh'),
    'GUIDE.md': guide('go-client'),
    'go.mod': goMod(),
    'go.sum': goSum(),
    'engine-modules.txt': `${engineModules.join('\n')}\n`,
    'internal/version/archive.go': `package version\n\nfunc init() { archive = "${version}" }\n`,
  };
  const mtime = new Date('2020-01-01T00:00:00Z');
  const entries = Object.entries(files).map(([name, content]) => {
    const body = Buffer.from(content);
    return { header: { name: `${folder}/${name}`, size: body.length, mode: 0o644, mtime }, body };
  });
  return gzipSync(await packTar(entries), { mtime });
}
