import { createHash } from 'node:crypto';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, parse } from 'node:path';
import { prefix } from './page';

const folder = '../manual/static/dist';
const files = new Map<string, string | Uint8Array>();

export function addFile(name: string, content: string | Uint8Array) {
  files.set(name, content);
  return prefix + name;
}

/** Adds a file whose name contains its hash, so that browsers can cache it. Returns its URL. */
export function addAsset(path: string, content: string | Uint8Array) {
  const { name, ext } = parse(path);
  return addFile(`assets/${name}-${createHash('sha256').update(content).digest('hex').slice(0, 8)}${ext}`, content);
}

/** Replaces the previous build, in the order in which the files were added. Returns their total size. */
export function writeFiles() {
  rmSync(folder, { recursive: true, force: true });
  let bytes = 0;
  for (const [name, content] of files) {
    mkdirSync(dirname(`${folder}/${name}`), { recursive: true });
    writeFileSync(`${folder}/${name}`, content);
    bytes += Buffer.byteLength(content);
  }
  return bytes;
}
