// Loads the list of jobs. Each filter is served by the route that can answer it without a scan.
import { paramsOf, withQuery } from '../lib/router';
import { api } from './client';
import type { JobFilter, JobPage } from './jobs';
import type { DeadLetter, Job, MessagePage } from './queues';

/** How many bytes of each payload a list loads. */
export const previewBytes = 200;

/** The states that are listed and counted for one group, failures first. The filter "open" selects them all. */
export const groupStates = ['retrying', 'dead', 'running', 'waiting', 'delayed'] as const;

export const unfinishedStates = ['waiting', 'running', 'retrying'];

export interface JobRows {
  jobs: Job[];
  partial?: boolean;
  nextCursor: string | null;
}

type Request = JobFilter & { state?: string; cursor?: string; limit: number };

/** A job that dies gets a new id, because it then has other actions. */
export const jobId = (j: Job) => JSON.stringify(j.deadLetterId ?? [j.queue, j.timerKey ?? [j.partitionId, j.offset]]);

export const distinct = (jobs: Job[]) => [...new Map(jobs.map((job) => [jobId(job), job])).values()];

const get = <T>(route: string, request: Request, signal?: AbortSignal) =>
  api.get<T>(withQuery(`/api/v1/${route}`, { ...request, preview: previewBytes }), signal);

/** Lists one state after another. Its cursor is a state and the server's cursor within that state. */
async function groupJobs(request: Request, signal?: AbortSignal): Promise<JobRows> {
  const states = groupStates.filter((s) => request.state === 'open' || request.state === s);
  const [first, cursor] = request.cursor?.split(' ') ?? [states[0]];
  let jobs: Job[] = [];
  for (const state of states.slice(states.findIndex((s) => s === first))) {
    const room = request.limit - jobs.length;
    const step = { ...request, state, limit: room || 1, cursor: state === first ? cursor : undefined };
    const page = await get<JobPage>('jobs?counts=false', step, signal);
    if (!room && page.jobs.length) return { jobs, nextCursor: state };
    jobs = distinct([...jobs, ...page.jobs.map((job) => ({ ...job, queue: page.queue }))]);
    if (page.nextCursor) return { jobs, nextCursor: `${state} ${page.nextCursor}` };
  }
  return { jobs, nextCursor: null };
}

const deadJob = (d: DeadLetter): Job => ({
  ...d,
  state: 'dead',
  deadLetterId: d.id,
  lastError: d.errorMessage,
  attempts: d.retryCount + 1,
});

/** Without a consumer group, a job has the state of the group that has fared worst. */
export async function listJobs({ state, ...request }: Request, signal?: AbortSignal): Promise<JobRows> {
  if (state === 'dead') {
    const page = await get<MessagePage<DeadLetter>>('dlq', request, signal);
    return { ...page, jobs: page.messages.map(deadJob) };
  }
  if (request.consumerGroup) return groupJobs({ ...request, state }, signal);
  const from = request.from ?? '2000-01-01T00:00:00Z'; // the server's default is the last hour
  const page = await get<MessagePage<Job>>(
    'messages',
    { ...request, from, state: state === 'all' ? '' : state },
    signal,
  );
  return { ...page, jobs: page.messages };
}

/** listJobs as the fetcher of a query, whose URL holds the request. */
export function fetchJobs(url: string, signal: AbortSignal) {
  const args = paramsOf(url);
  return listJobs({ ...args, limit: Number(args.limit) }, signal);
}

/** What the server sends in place of an error text to a user who may not read payloads. */
export const errorWithheld = '(error text withheld: needs permission to read payloads)';

/** How many jobs of each state a search compares by their error. The server searches only ids and payloads. */
export const errorsSearched = 500;

/** The fetcher of a query for the jobs of one state whose error contains the parameter `q`. */
export async function searchErrors(url: string, signal: AbortSignal): Promise<JobRows> {
  const { q = '', ...filter } = paramsOf(url);
  const page = await listJobs({ ...filter, limit: errorsSearched }, signal);
  const readable = page.jobs.filter((j) => j.lastError !== errorWithheld);
  return { ...page, jobs: readable.filter((j) => j.lastError?.toLowerCase().includes(q.toLowerCase())) };
}
