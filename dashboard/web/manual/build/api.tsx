import type { ComponentChildren } from 'preact';
import { CodeBlock } from './code';
import { AnchoredHeading } from './layout';
import { exampleAddress, prefix, type Page } from './page';
import { capitalize, Fields, Prose, sentence, toField, type Field, type Schema, type Schemas } from './schema';

type Content = Record<string, { schema: Schema }>;

interface OperationObject {
  operationId: string;
  summary: string;
  description?: string;
  tags: string[];
  externalDocs?: { url: string };
  parameters?: { name: string; in: string; required?: boolean; description?: string; schema: Schema }[];
  requestBody?: { required: boolean; content: Content };
  responses: Record<string, { description: string; content?: Content }>;
  security?: { apiKey?: string[] }[];
  'x-scopes'?: string[];
  'x-feature'?: string;
  'x-errors'?: string[];
}

interface OpenAPI {
  paths: Record<string, Record<string, OperationObject>>;
  components: { schemas: Schemas };
}

/** The output of controlplane/api/internal/printopenapi. */
export interface Documents {
  queues: OpenAPI;
  control: OpenAPI;
}

export interface Operation extends OperationObject {
  method: string;
  path: string;
  schemas: Schemas;
}

/** Titles by tag, in the order of the page. A tag that is missing here becomes a topic of its own at the end. */
const topicTitles: Record<string, string> = {
  messages: 'Push and consume',
  queues: 'Queues',
  groups: 'Consumer groups and jobs',
  browse: 'Browse and search',
  search: 'Browse and search',
  'dead letters': 'Dead letters',
  timers: 'Timers',
  schedules: 'Schedules',
  kv: 'Keys, values and locks',
  streams: 'Streams',
  ephemeral: 'Ephemeral queues',
  traces: 'Trace events',
  status: 'Statistics',
  analytics: 'Statistics',
  keys: 'API keys',
  members: 'Members',
  invites: 'Members',
  webhooks: 'Webhooks',
  limits: 'Cluster and service',
  metrics: 'Cluster and service',
  maintenance: 'Cluster and service',
  findings: 'Cluster and service',
  refusals: 'Cluster and service',
  system: 'Cluster and service',
};

/** The operations that a newcomer needs lead their topic. The others follow by path. */
const leading = ['push', 'pop', 'popPartition', 'popDiscover', 'ack', 'ackBatch', 'extendLease', 'transaction'];

const consoleGuides: Record<string, string> = {
  keys: 'authentication',
  webhooks: 'webhooks',
  limits: 'handle-limits',
  metrics: 'tenant-metrics',
};

const url = `${prefix}api`;
const title = 'API reference';
const errorsPage = `${prefix}reference/errors`;

function operationsOf({ paths, components: { schemas } }: OpenAPI): Operation[] {
  return Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({
      ...operation,
      summary: capitalize(operation.summary),
      method: method.toUpperCase(),
      path,
      schemas,
    })),
  );
}

/** Of the control API, the page shows the console's routes that take an API key. */
function withAPIKey(operation: Operation): Operation[] {
  const scopes = operation.security?.flatMap((scheme) => scheme.apiKey ?? []) ?? [];
  if (scopes.length === 0) return [];
  const tag = operation.path.split('/')[3] ?? '';
  const guide = consoleGuides[tag];
  return [
    {
      ...operation,
      tags: [tag],
      description: undefined, // it names the role that a login needs
      externalDocs: guide ? { url: `${prefix}guides/${guide}` } : undefined,
      parameters: operation.parameters?.filter(({ name }) => name !== 'X-Queen-Act-Cluster'), // a key has one cluster
      'x-scopes': scopes,
    },
  ];
}

function groupByTopic(operations: Operation[]) {
  const topics = new Map(Object.values(topicTitles).map((title) => [title, [] as Operation[]]));
  const rank = ({ operationId }: Operation) =>
    leading.includes(operationId) ? leading.indexOf(operationId) : leading.length;
  for (const operation of operations.sort((a, b) => rank(a) - rank(b))) {
    const [tag = ''] = operation.tags;
    const title = topicTitles[tag] ?? capitalize(tag);
    topics.set(title, [...(topics.get(title) ?? []), operation]);
  }
  return [...topics]
    .filter(([, operations]) => operations.length > 0)
    .map(([title, operations]) => ({ title, id: `topic-${title.toLowerCase().replace(/\W+/g, '-')}`, operations }));
}

export const apiTopics = ({ queues, control }: Documents) =>
  groupByTopic([...operationsOf(queues), ...operationsOf(control).flatMap(withAPIKey)]);

export function apiPage(documents: Documents): Page {
  const topics = apiTopics(documents);
  return {
    url,
    title,
    outline: topics.map(({ title, id, operations }) => ({
      title,
      url: `#${id}`,
      children: operations.map(({ summary, operationId }) => ({ title: summary, url: `#${operationId}` })),
    })),
    entries: [
      {
        url,
        title,
        page: title,
        text: 'Every route of the HTTP API, from the OpenAPI document.',
        keywords: ['REST API', 'endpoints', 'Swagger'],
      },
      ...topics.flatMap(({ operations }) => operations.map(searchEntry)),
    ],
    body: (
      <>
        <h1>{title}</h1>
        <Introduction schemas={documents.queues.components.schemas} />
        {topics.map(({ title, id, operations }) => (
          <>
            <AnchoredHeading depth={2} id={id}>
              {title}
            </AnchoredHeading>
            {operations.map((operation) => (
              <OperationSection operation={operation} />
            ))}
          </>
        ))}
      </>
    ),
  };
}

function searchEntry(operation: Operation) {
  const { operationId, summary, method, path, description = '', parameters = [], requestBody, schemas } = operation;
  const names = (field: Field): string[] => [field.name, ...field.children.flatMap(names)];
  const body = requestBody ? names(bodyOf(requestBody.content, schemas)) : [];
  const inputs = new Set([...parameters.map(({ name }) => name), ...body]);
  return {
    url: `${url}#${operationId}`,
    page: title,
    title: `${method} ${path}`,
    detail: true,
    text: `${summary}. ${description.replaceAll('`', '')} ${[...inputs].join(' ')}`,
  };
}

export function bodyOf(content: Content, schemas: Schemas) {
  const json = content['application/json'];
  return toField('', json?.schema ?? { type: Object.keys(content) }, true, schemas);
}

function Introduction({ schemas }: { schemas: Schemas }) {
  const example = `curl -H "Authorization: Bearer $KEY" ${exampleAddress}/api/v1/resources/queues`;
  return (
    <>
      <p>
        These are the routes that you can call with an <a href={`${prefix}guides/authentication`}>API key</a>. Send the
        key as a bearer token, and bodies as JSON:
      </p>
      <CodeBlock block={{ type: 'code', lang: 'sh', text: example, raw: example }} />
      <p>
        To generate a client, use the <a href="/openapi.json">OpenAPI document</a>. It has all of these routes except
        those below <code>/api/console</code>.
      </p>
      <AnchoredHeading depth={2} id="errors">
        Errors
      </AnchoredHeading>
      <p>
        Any request can be refused with{' '}
        <ErrorCodes codes={['invalid_request', 'unauthorized', 'forbidden', 'rate_limited']} /> or another of the{' '}
        <a href={errorsPage}>error codes</a>. Each operation below also names the codes that are typical of it.
      </p>
      <Response label="4xx, 5xx" about="refused or failed" body={toField('', { $ref: 'Error' }, true, schemas)} />
    </>
  );
}

const joined = (items: ComponentChildren[], separator: string) => items.map((item, i) => [i > 0 && separator, item]);

function ErrorCodes({ codes }: { codes: string[] }) {
  const links = codes.map((code) => (
    <a href={`${errorsPage}#${code}`}>
      <code>{code}</code>
    </a>
  ));
  return joined(links, ', ');
}

function OperationSection({ operation }: { operation: Operation }) {
  const { operationId, summary, method, path, description, externalDocs, requestBody, responses, schemas } = operation;
  const { 'x-scopes': scopes, 'x-feature': feature, 'x-errors': errors } = operation;
  const body = requestBody && bodyOf(requestBody.content, schemas);
  return (
    <section class="operation">
      <AnchoredHeading depth={3} id={operationId}>
        {summary}
      </AnchoredHeading>
      <div class="route">
        <b class={method}>{method}</b> <code>{path}</code>
      </div>
      <p>
        {description && <Prose text={`${description} `} />}
        {externalDocs && <a href={externalDocs.url}>Read the guide</a>}
      </p>
      <dl>
        <dt>Scope</dt>
        <dd>{scopes ? <Prose text={scopes.map((scope) => `\`${scope}\``).join(' or ')} /> : 'It needs no key.'}</dd>
        {feature && [
          <dt>Plan feature</dt>,
          <dd>
            <code>{feature}</code>
          </dd>,
        ]}
        {errors && [
          <dt>Errors</dt>,
          <dd>
            <ErrorCodes codes={errors} />
          </dd>,
        ]}
      </dl>
      {['path', 'query', 'header'].map((place) => (
        <Parameters operation={operation} place={place} />
      ))}
      {body && [
        <h4>{requestBody.required ? 'Request body' : 'Request body (optional)'}</h4>,
        <Body body={body} input />,
      ]}
      <h4>Response</h4>
      {Object.entries(responses)
        .filter(([status]) => status !== 'default' && status !== '429') // the introduction describes these
        .map(([status, { description, content }]) => (
          <Response label={status} about={description} body={content && bodyOf(content, schemas)} />
        ))}
    </section>
  );
}

function Parameters({ operation: { parameters = [], schemas }, place }: { operation: Operation; place: string }) {
  const fields = parameters
    .filter((parameter) => parameter.in === place)
    .map(({ name, schema, required = false, description }) => {
      const text = [description, schema.description && sentence(schema.description)].filter(Boolean).join(' ');
      return toField(name, { ...schema, description: text || undefined }, required, schemas);
    });
  return fields.length === 0 ? null : [<h4>{capitalize(place)} parameters</h4>, <Fields fields={fields} input />];
}

function Body({ body, input }: { body: Field; input?: boolean }) {
  const notes = body.description ? [sentence(body.description)] : [];
  if (body.type !== 'object' || body.children.length === 0) notes.unshift(`Type: ${body.type}.`);
  return (
    <>
      {notes.length > 0 && (
        <p class="muted">
          <Prose text={notes.join(' ')} />
        </p>
      )}
      {body.children.length > 0 && <Fields fields={body.children} input={input} />}
    </>
  );
}

function Response({ label, about, body }: { label: string; about: string; body?: Field }) {
  const heading = [<b>{label}</b>, ' ', capitalize(about)];
  return body ? (
    <details class="response">
      <summary>{heading}</summary>
      <Body body={body} />
    </details>
  ) : (
    <p class="response">{heading}</p>
  );
}
