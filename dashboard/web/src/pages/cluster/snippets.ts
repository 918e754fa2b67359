import type { Restriction } from '../../api/control';
import type { RetentionRules } from '../../api/retention';
import { standalone } from '../../api/session';

const api = `${location.origin}/api/v1`;

/** The only queue that a sample may change. It must be a name that no application would choose. */
export const sampleQueue = 'queengate-sample';

const pushBody = `{"items":[{"queue":"${sampleQueue}","payload":{"hello":"world"}}]}`;
const pop = `/pop/queue/${sampleQueue}?consumerGroup=workers&subscriptionMode=all&wait=true`;

const curl = (key: string) => (standalone ? 'curl -sS' : `curl -sS -H "Authorization: Bearer ${key}"`);
const curlPush = (key: string) => `${curl(key)} '${api}/push' -d '${pushBody}'`;
const curlPop = (key: string) => `${curl(key)} '${api}${pop}&autoAck=true'`;

const hour = 3600;

/** The retention of the sample queue, in seconds. `all` is 0 unless the plan requires a retention of all messages. */
interface Periods {
  all: number;
  completed: number;
}

export const samplePeriods = ({ ceiling = Infinity, required = 0 }: Partial<RetentionRules> = {}): Periods => ({
  all: required,
  completed: Math.min(hour, ceiling),
});

function curlExample({ all, completed }: Periods) {
  const options = { retentionEnabled: true, retentionSeconds: all, completedRetentionSeconds: completed };
  const body = JSON.stringify({ queue: sampleQueue, options });
  return {
    push: { code: `${curl('$KEY')} '${api}/configure' -d '${body}'\n${curlPush('$KEY')}` },
    consume: { code: curlPop('$KEY') },
  };
}

const shellQuoted = (text: string) => `'${text.replaceAll("'", String.raw`'\''`)}'`;

/** A name that the first pattern of a list allows. */
const example = (patterns: string[] = []) => patterns[0]?.replace(/\*$/, 'example');

/** A restricted key can use only real queues, so its command must not push, pop or create a group. */
function restrictedCommand(key: string, scopes: string[], only: Restriction) {
  const get = (path: string) => `${curl(key)} ${shellQuoted(api + path)}`;
  const post = (path: string, body: object) => `${get(path)} -d ${shellQuoted(JSON.stringify(body))}`;
  const [consumed, namespace] = [example(only.consume), example(only.kv)];
  const queue = consumed ?? example(only.produce);
  if (queue && scopes.some((scope) => scope.startsWith('read')))
    return get(`/resources/queues/${encodeURIComponent(queue)}/depth`);
  if (consumed && scopes.includes('consume')) return post('/partitions/changed', { entries: [{ queue: consumed }] });
  return namespace ? get(`/kv/${namespace}/example`) : post('/push', { items: [] });
}

/** A route of the console API for each scope that opens no queue route. */
const consoleRoutes: Record<string, string> = {
  keys: 'keys',
  members: 'members',
  webhooks: 'webhooks',
  audit: 'audit',
  'audit:tenant': 'audit',
  usage: 'usage',
  billing: 'statements',
};

/** A command that a key with these rights may run, and that changes at most the sample queue. */
export function firstCommand(
  key: string,
  scopes: string[],
  only: Restriction | undefined,
  { refuses }: RetentionRules,
) {
  const routes = scopes.map((scope) => consoleRoutes[scope]);
  if (routes.every(Boolean)) return `${curl(key)} '${location.origin}/api/console/${routes[0] ?? 'keys'}'`;
  if (only) return restrictedCommand(key, scopes, only);
  // A plan that refuses queues without a retention would not let a push or pop create the sample queue.
  if (scopes.includes('produce')) return refuses ? restrictedCommand(key, scopes, {}) : curlPush(key);
  if (scopes.includes('consume') && refuses) return restrictedCommand(key, ['consume'], { consume: [sampleQueue] });
  return scopes.includes('consume') ? curlPop(key) : `${curl(key)} '${api}/resources/queues'`;
}

export const languages = { curl: 'curl', go: 'Go', ts: 'TypeScript', python: 'Python' };

export const environment = (key: string) => `export URL=${location.origin}${standalone ? '' : ` KEY=${key}`}`;

/** A whole program, with the file to save it in and the command that runs it, or only shell commands. */
export interface Example {
  code: string;
  file?: string;
  run?: string;
}

// The extension .mts allows await at the top level, whatever the type in package.json is.
const typescriptProgram = (name: string, body: string, setUp = ''): Example => ({
  file: `${name}.mts`,
  run: `${setUp}npx tsc --strict --module nodenext --types node ${name}.mts && node ${name}.mjs`,
  code: `import { Queengate } from 'queengate';

const qg = new Queengate({ url: process.env.URL!${standalone ? '' : ', key: process.env.KEY'} });
const queue = qg.queue('${sampleQueue}');

${body}`,
});

const typescript = ({ all, completed }: Periods) => ({
  push: typescriptProgram(
    'push',
    `await queue.configure({ ${all ? `retentionSeconds: ${all}, ` : ''}completedRetentionSeconds: ${completed} });
await queue.push({ hello: 'world' });`,
    'npm install --save-dev typescript @types/node\n',
  ),
  consume: typescriptProgram(
    'consume',
    `await queue.consume({ group: 'workers', from: 'all' }, (message) => {
  console.log(message.data); // returning acknowledges the message
});`,
  ),
});

const pythonProgram = (name: string, body: string): Example => ({
  file: `${name}.py`,
  run: `python3 ${name}.py`,
  code: `import os

from queengate import Queengate

with Queengate(os.environ["URL"]${standalone ? '' : ', os.environ["KEY"]'}) as qg:
    queue = qg.queue("${sampleQueue}")

${body}`,
});

const python = ({ all, completed }: Periods) => ({
  push: pythonProgram(
    'push',
    `    queue.configure(${all ? `retention=${all}, ` : ''}retain_completed=${completed})
    queue.push({"hello": "world"})`,
  ),
  consume: pythonProgram(
    'consume',
    `    def handle(message):
        print(message.data)  # returning acknowledges the message

    queue.consume(handle, group="workers", start="all")`,
  ),
});

function goProgram(name: string, imports: string[], body: string): Example {
  const standard = ['context', 'log', 'os', ...imports].sort();
  const code = `package main

import (
${standard.map((path) => `\t"${path}"`).join('\n')}

	"github.com/queengate/queengate/client"
)

func main() {
	ctx := context.Background()
	c, err := client.New(client.Options{URLs: []string{os.Getenv("URL")}${standalone ? '' : ', Key: os.Getenv("KEY")'}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

${body}
}`;
  return { file: `${name}/main.go`, run: `go run ./${name}`, code };
}

const goPeriod = (seconds: number) => `new(${seconds === hour ? 'time.Hour' : `${seconds} * time.Second`})`;

const go = ({ all, completed }: Periods) => ({
  push: goProgram(
    'push',
    ['time'],
    `	if _, err := c.Configure(ctx, "${sampleQueue}", client.QueueOptions{${all ? `Retention: ${goPeriod(all)}, ` : ''}CompletedRetention: ${goPeriod(completed)}}); err != nil {
		log.Fatal(err)
	}
	if _, err := c.Push(ctx, client.Item{Queue: "${sampleQueue}", Payload: map[string]string{"hello": "world"}}); err != nil {
		log.Fatal(err)
	}`,
  ),
  consume: goProgram(
    'consume',
    ['fmt'],
    `	log.Fatal(c.Consume(ctx, "${sampleQueue}", func(ctx context.Context, m *client.Message) error {
		fmt.Println(string(m.Data))
		return nil // acknowledges the message
	}, client.ConsumeOptions{PopOptions: client.PopOptions{Group: "workers", SubscriptionMode: client.FromAll}}))`,
  ),
});

export function snippets(language: string, periods = samplePeriods()): Record<'push' | 'consume', Example> {
  if (language === 'ts') return typescript(periods);
  if (language === 'python') return python(periods);
  if (language === 'go') return go(periods);
  return curlExample(periods);
}

/** The page of the manual that continues the examples. */
export function guide(language: string) {
  const pages: Record<string, string> = { go: 'go-client', ts: 'typescript', python: 'python' };
  return `/docs/guides/${Object.hasOwn(pages, language) ? pages[language] : 'produce'}`;
}

/** The index of the files that the gateway serves. */
export interface Packages {
  npm: string;
  python: string;
  /** The source archive of the Go SDK and queenctl. */
  go: string;
  queenctl?: string;
  queenctlPlatform?: string;
  [build: `queenctl-${string}`]: string | undefined;
}

export const fileUrl = (file: string) => `'${location.origin}/sdk/${file}'`;

// A lock file must name the downloaded file, because the URL ends with the gateway's next upgrade.
const download = (installer: string, file: string, saveAs = file) => ({
  about: 'Run this in your project, and commit the downloaded file, so that your builds do not depend on this server.',
  command: `curl -fsS -o ${saveAs} ${fileUrl(file)} && ${installer} install ./${saveAs}`,
});

const unpackGo = (file: string) => ({
  about:
    'Run this in your module or an empty folder. Commit the folder that it adds, so that your builds do not depend on this server.',
  command: `curl -fsS ${fileUrl(file)} | tar -xz && sh ${file.replace('.tar.gz', '')}/install.sh`,
});

const fromGit = (command: string, when = '') => ({
  about: `This server offers no SDK packages, so install from git${when}. Set REPO to the https://….git address of the Queengate repository and REF to a commit; your operator knows both.`,
  command,
});

export function installation(language: string, packages?: Packages) {
  switch (language) {
    case 'ts':
      // The usual .gitignore for Node lists *.tgz.
      return packages
        ? download('npm', packages.npm, packages.npm.replace(/\.tgz$/, '.tar.gz'))
        : fromGit('npm install --allow-git=root "git+$REPO#$REF"');
    case 'python':
      return packages
        ? download('pip', packages.python)
        : fromGit('pip install "git+$REPO@$REF#subdirectory=sdk/python"');
    case 'go':
      if (packages) return unpackGo(packages.go);
      return fromGit(
        'go mod edit -replace "github.com/queengate/queengate=${REPO#https://}@$REF" && GOPRIVATE="${REPO#https://}" go mod tidy',
        ' once your module contains the code below',
      );
  }
}

export const celerySettings = (key: string) => `import queengate.celery  # registers the URL scheme

app.conf.broker_url = app.conf.result_backend = "queengate+${location.protocol}//:${key}@${location.host}"`;

/** The settings of a Kafka client. An address without a host means the dashboard's host. Only loopback works without TLS. */
export function kafkaSettings(address: string, key: string) {
  const server = address.startsWith(':') ? location.hostname + address : address;
  const loopback = /^(localhost|127(\.\d+){3}|\[::1\]):/.test(server);
  return `bootstrap.servers=${server}
security.protocol=${loopback ? 'SASL_PLAINTEXT' : 'SASL_SSL'}
sasl.mechanism=PLAIN
sasl.username=any
sasl.password=${key}`;
}
