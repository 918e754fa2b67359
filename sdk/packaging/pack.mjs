// Writes the SDK packages that the gateway embeds. Run it from the root of the repository, after compile.mjs and list-go-sources.sh.
// Each file name contains a hash, because builds between two releases share a version number but not their contents.
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { goArchive } from './gosdk.mjs';
import { pythonVersion, wheel } from './wheel.mjs';

const target = 'dashboard/sdkfiles/static/dist';
const hash = (bytes) => createHash('sha256').update(bytes).digest('hex').slice(0, 10);

rmSync(target, { recursive: true, force: true });
mkdirSync(target, { recursive: true });

const pack = ['pack', './sdk/packaging/npm', '--silent', '--pack-destination', target];
const packed = execFileSync('npm', pack, { encoding: 'utf8' }).trim();
const npm = packed.replace(/\.tgz$/, `-${hash(readFileSync(`${target}/${packed}`))}.tgz`);
renameSync(`${target}/${packed}`, `${target}/${npm}`);

// pip skips a wheel whose version is already installed, so the hash is part of the version. The letter keeps it from being a number.
const version = `${pythonVersion}+h${hash(wheel(pythonVersion))}`;
const python = `queengate-${version}-py3-none-any.whl`;
writeFileSync(`${target}/${python}`, wheel(version));

const release = JSON.parse(readFileSync('package.json', 'utf8')).version;
const goHash = hash(await goArchive('queengate', release));
const goFolder = `queengate-go-${release}-${goHash}`;
const go = `${goFolder}.tar.gz`;
writeFileSync(`${target}/${go}`, await goArchive(goFolder, `${release}+h${goHash}`));

// The index comes last: make and the gateway take it as the sign of a complete build.
writeFileSync(`${target}/index.json`, `${JSON.stringify({ npm, python, go })}\n`);
