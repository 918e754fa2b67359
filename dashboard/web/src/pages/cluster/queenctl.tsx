import { Fragment } from 'preact';
import { powerShellUtf8, systems, visitorSystem } from '../../lib/platform';
import { useParams } from '../../lib/router';
import { Card, Segmented } from '../../ui/layout';
import { Code } from '../../ui/values';
import { fileUrl, type Packages } from './snippets';

const unixShell = {
  download: (file: string) => `curl -fsS -o queenctl ${fileUrl(file)} && chmod +x queenctl`,
  build: (file: string) =>
    `src=$(mktemp -d) && curl -fsS ${fileUrl(file)} | tar -xz -C "$src" --strip-components 1 && go build -C "$src" -o "$PWD/queenctl" ./cmd/queenctl`,
  connect: () => `export QUEENCTL_URL=$URL QUEENCTL_KEY=$KEY
./queenctl queues list`,
};

// PowerShell 5 corrupts binary data in pipes and redirections, has no &&, and means another command by "curl".
const powerShell = {
  download: (file: string) => `curl.exe -fsS -o queenctl.exe ${fileUrl(file)}`,
  build: (file: string) => `curl.exe -fsSO ${fileUrl(file)}
tar -xzf ${file}
go build -C ${file.replace('.tar.gz', '')} -o ../queenctl.exe ./cmd/queenctl`,
  connect: (key: string) => `${powerShellUtf8}
$env:QUEENCTL_URL = '${location.origin}'
$env:QUEENCTL_KEY = '${key}'
./queenctl.exe queues list`,
};

/** The builds that the gateway offers for an operating system. */
function builds(system: string, packages: Packages) {
  const processors =
    system === 'darwin' ? { arm64: 'Apple silicon', amd64: 'Intel' } : { amd64: 'x86-64', arm64: 'Arm' };
  return Object.entries(processors).flatMap(([arch, processor]) => {
    const isNative = packages.queenctlPlatform === `${system}/${arch}`;
    const file = isNative ? packages.queenctl : packages[`queenctl-${system}-${arch}`];
    return file ? [{ file, processor }] : [];
  });
}

export function Queenctl({ packages, apiKey }: { packages?: Packages; apiKey: string }) {
  const { os = '' } = useParams();
  const system = Object.hasOwn(systems, os) ? os : visitorSystem();
  const shell = system === 'windows' ? powerShell : unixShell;
  const offered = packages ? builds(system, packages) : [];
  return (
    <Card
      title="Use the command line"
      about="queenctl pushes and reads messages, and manages queues."
      actions={<Segmented param="os" value={system} options={systems} />}
    >
      <div class="stack">
        {shell === powerShell && (
          <p>
            These commands are for PowerShell, in which you can also{' '}
            <a href="/docs/guides/installing-sdks#on-windows">install the SDKs</a>.
          </p>
        )}
        {offered.map(({ file, processor }) => (
          <Fragment key={file}>
            <p>Download it for {processor}:</p>
            <Code label={`Download queenctl for ${processor}`} text={shell.download(file)} />
          </Fragment>
        ))}
        {packages ? (
          <>
            <p>{offered.length ? 'Or build' : 'Build'} it with Go:</p>
            <Code label="Build queenctl" text={shell.build(packages.go)} />
          </>
        ) : (
          <p>This server does not offer it, so ask your operator for a copy.</p>
        )}
        <p>
          Then connect it to this cluster. <a href="/docs/guides/queenctl">Its guide</a> describes the commands.
        </p>
        <Code label="Connect queenctl" text={shell.connect(apiKey)} />
      </div>
    </Card>
  );
}
