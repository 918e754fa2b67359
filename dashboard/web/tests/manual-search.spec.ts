// Searches the output of `make manual`, without a server or a browser.
import { expect, test } from '@playwright/test';
import { readdirSync, readFileSync } from 'node:fs';
import { createSearch } from '../manual/browser/search-index';
import type { SearchEntry } from '../manual/build/page';

/** How many questions of each file need an answer among the first three results. All are model-written and model-labelled. */
const thresholds = { 'tuning.json': 18, 'held-out.json': 16 };

interface Question {
  question: string;
  /** "guides/page#anchor" is a section, "guides/page#" the introduction, and "guides/page" any part of the page. */
  answers: string[];
}

const site = new URL('../../manual/static/dist/', import.meta.url);
const read = (path: string, base: URL | string) => readFileSync(new URL(path, base), 'utf8');

let entries: SearchEntry[];
let search: Awaited<ReturnType<typeof createSearch>>;

test.beforeAll(async () => {
  const file = readdirSync(new URL('assets', site)).find((name) => name.startsWith('search-')) ?? '';
  entries = JSON.parse(read(`assets/${file}`, site)) as SearchEntry[];
  search = await createSearch(entries);
});

function labelsOf({ url }: SearchEntry) {
  const [path, anchor = ''] = url.replace('/docs/', '').split('#');
  const page = path || 'guides/README';
  return [page, `${page}#${decodeURIComponent(anchor)}`];
}

const firstLabels = (query: string, count: number) => search(query).slice(0, count).flatMap(labelsOf);

const isAnswered = ({ question, answers }: Question) =>
  firstLabels(question, 3).some((label) => answers.includes(label));

for (const [file, threshold] of Object.entries(thresholds)) {
  test(`search answers at least ${threshold} questions of ${file}`, () => {
    const questions = JSON.parse(read(`search-questions/${file}`, import.meta.url)) as Question[];
    const labels = new Set(entries.flatMap(labelsOf));
    const unknown = questions.flatMap(({ answers }) => answers).filter((label) => !labels.has(label));
    expect(unknown, 'labels that name no section').toEqual([]);

    const missed = questions.filter((question) => !isAnswered(question)).map(({ question }) => question);
    expect(questions.length - missed.length, `missed: ${missed.join('; ')}`).toBeGreaterThanOrEqual(threshold);
  });
}

test('search finds plain words, identifiers, and unfinished or misspelled words', () => {
  for (const [query, label] of Object.entries({
    'delay a message': 'guides/delayed-jobs#',
    'maximum message size': 'reference/limits',
    pricing: 'guides/plans-and-billing#',
    'how do I rotate my keys?': 'guides/authentication#rotate-a-key',
    retryLimit: 'reference/queue-options#retryLimit',
    max_payload_bytes: 'reference/limits#payload',
    'POST /api/v1/push': 'api#push',
    '/push': 'api#push',
    '--secrets-file': 'guides/configuration-in-git',
    'dead le': 'guides/failing-jobs#recover-dead-letters',
    notificati: 'guides/notifications',
    promethues: 'guides/tenant-metrics',
  }))
    expect.soft(firstLabels(query, 1), query).toContain(label);
  expect(firstLabels('2fa', 3)).toContain('guides/dashboard#two-factor-authentication');
  for (const query of ['', ' ?( ', 'zzzzzz']) expect(search(query), query).toEqual([]);
});

test('one page does not fill the first results', () => {
  const pages = search('webhook').map(({ page }) => page);
  expect(new Set(pages.slice(0, 5)).size).toBeGreaterThan(1);
});

test('every page has keywords, which readers do not see', () => {
  for (const { url, keywords } of entries.filter(({ url }) => !url.includes('#'))) {
    expect.soft(keywords, `the keywords under the title of ${url}`).toBeDefined();
    const html = read(`${url.replace('/docs/', '') || 'index'}.html`, site);
    expect.soft(html.includes('keywords:'), `${url} shows its keywords`).toBe(false);
  }
  expect(entries.filter(({ text }) => text.includes('keywords:'))).toEqual([]);
});
