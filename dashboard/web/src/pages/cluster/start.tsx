import { useEffect, useState } from 'preact/hooks';
import { send, toApiError } from '../../api/http';
import { useQuery, useSizedQuery } from '../../api/query';
import type { Totals } from '../../api/queues';
import { useRetentionRules } from '../../api/retention';
import { can, standalone } from '../../api/session';
import { amounts } from '../../lib/amounts';
import { plural } from '../../lib/format';
import { savedLanguage, saveLanguage } from '../../lib/language';
import { href, useParams } from '../../lib/router';
import { Loaded, Notice, Skeleton } from '../../ui/feedback';
import { Card, Page, Segmented } from '../../ui/layout';
import { Code } from '../../ui/values';
import { NewKeyButton } from './keys';
import { Queenctl } from './queenctl';
import {
  celerySettings,
  environment,
  guide,
  installation,
  kafkaSettings,
  languages,
  samplePeriods,
  sampleQueue,
  snippets,
  type Example,
  type Packages,
} from './snippets';

/** A broker has no packages, nor has a gateway that was built without them. */
async function loadPackages(url: string, signal: AbortSignal): Promise<{ packages?: Packages }> {
  try {
    return standalone ? {} : { packages: await send<Packages>('GET', url, { signal }) };
  } catch (error) {
    if (toApiError(error).status === 404) return {};
    throw error;
  }
}

function Program({ name, of: { code, file, run } }: { name: string; of: Example }) {
  return (
    <div class="stack">
      <Code label={`${name} example`} text={code} whole />
      {run && (
        <>
          <p>
            Save it as <code>{file}</code>, and run it:
          </p>
          <Code label={`${name} command`} text={run} />
        </>
      )}
    </div>
  );
}

function Celery({ password }: { password: string }) {
  return (
    <Card title="Connect a Celery application" about="Install the Python SDK, and change these settings.">
      <div class="stack">
        <Code label="Celery settings" text={celerySettings(password)} />
        <p>
          Your tasks and worker commands stay the same. <a href="/docs/guides/celery">The Celery guide</a> lists the
          options, and the differences from Redis and RabbitMQ.
        </p>
      </div>
    </Card>
  );
}

function Kafka({ password }: { password: string }) {
  const overview = useQuery<{ kafka_addr?: string }>('/api/console/overview');
  const address = overview.data?.kafka_addr;
  if (!address) return null;
  return (
    <Card title="Connect a Kafka client" about="A topic is a queue, and the password is an API key.">
      <div class="stack">
        <Code label="Kafka settings" text={kafkaSettings(address, password)} />
        <p>
          Kafka clients see only a queue's <code>Default</code> partition and{' '}
          <a href="/docs/guides/kafka#topics-and-records">its numbered partitions</a>, so they do not get messages that
          you push to a partition with another name. <a href="/docs/guides/kafka">The Kafka guide</a> has examples for
          common clients.
        </p>
      </div>
    </Card>
  );
}

/** The language in the address, or else the last one chosen here or in the manual. */
function useLanguage() {
  const { language = savedLanguage() } = useParams();
  const known = Object.hasOwn(languages, language);
  useEffect(() => {
    if (known) saveLanguage(language);
  }, [known, language]);
  return known ? language : 'curl';
}

export function GettingStarted() {
  const language = useLanguage();
  // A new key's secret stays in memory only, until the user leaves the page.
  const [key = 'your-key', setKey] = useState<string>();
  const totals = useSizedQuery<Totals>('/api/v1/resources/overview', (t) => t.partitions);
  const served = useQuery('/sdk/', undefined, loadPackages);
  const install = installation(language, served.data?.packages);
  const rules = useRetentionRules();
  const periods = samplePeriods(rules);
  const { push, consume } = snippets(language, periods);
  const { describe } = amounts.seconds;
  const atMost = periods.all ? `, and no message for more than ${describe(periods.all)}` : '';
  const first = install ? 3 : 2;
  return (
    <Page
      title="Getting started"
      about="Send and receive your first message."
      actions={<Segmented param="language" value={language} options={languages} />}
    >
      {standalone ? (
        <Card title="1. Set the address">
          <Code label="Environment" text={environment(key)} />
        </Card>
      ) : (
        <Card
          title="1. Get an API key"
          about={`The examples here and in the manual need a key with “Full queue access”.${can('admin') ? '' : ' Ask an admin of this cluster for one.'}`}
          actions={can('admin') && <NewKeyButton preset="Full queue access" onCreated={setKey} />}
        >
          <Code label="Environment" text={environment(key)} />
        </Card>
      )}
      {install && (
        <Card title="2. Install the SDK" about={served.data && install.about}>
          <Loaded query={served}>{() => <Code label="Install commands" text={install.command} />}</Loaded>
        </Card>
      )}
      <Card
        title={`${first}. Push a message`}
        about={`The examples use only the queue ${sampleQueue}, which keeps completed messages for ${describe(periods.completed)}${atMost}. Choose another name for real work.`}
      >
        {rules.loading ? <Skeleton /> : <Program name="Push" of={push} />}
        <Loaded query={totals}>
          {({ messages }) =>
            messages.total ? (
              <Notice tone="good">
                {plural(messages.total, 'message')} stored. <a href={href('messages')}>See the jobs</a>
              </Notice>
            ) : (
              <Notice>Waiting for your first message…</Notice>
            )
          }
        </Loaded>
      </Card>
      <Card
        title={`${first + 1}. Consume it`}
        about="Consumers with the same group name share the work; each group receives every message."
      >
        <Program name="Consume" of={consume} />
      </Card>
      {standalone ? (
        <p class="muted">
          Every route is described in the <a href="/openapi.json">OpenAPI document</a>.
        </p>
      ) : (
        <>
          <p>
            Continue with <a href={guide(language)}>the guide</a>, or browse <a href="/docs/">the manual</a> and{' '}
            <a href="/docs/api">the API reference</a>. Without an SDK, queenctl can{' '}
            <a href="/docs/guides/any-language">run your jobs in any language</a>.
          </p>
          {served.data && <Queenctl packages={served.data.packages} apiKey={key} />}
          <Celery password={key} />
          <Kafka password={key} />
        </>
      )}
    </Page>
  );
}
