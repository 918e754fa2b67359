import type { Route } from '@playwright/test';
import type { Dashboard } from './support/dashboard';
import { expect, test, type Tenant } from './support/fixtures';

const error = '<b>SMTP</b> timeout';
const celeryTask = (i: number) => ({
  task: 'shop.send',
  body: [[i, '<i>Ann</i>'], { copy: true, text: 'x'.repeat(200) }, {}],
});
const shownTask = (i: number) => `shop.send(${i}, "<i>Ann</i>", copy=True, text="xxx`;

async function pop(tenant: Tenant, group = 'mailers') {
  const { messages } = await tenant.api<{
    messages: [{ transactionId: string; partitionId: string; leaseId: string }];
  }>('GET', `/pop/queue/mail?consumerGroup=${group}&subscriptionMode=all&wait=true`);
  const [{ transactionId, partitionId, leaseId }] = messages;
  return { transactionId, partitionId, leaseId, consumerGroup: group };
}

/** Pushes mail/0, mail/1 and so on, and acknowledges the first ones with `statuses`. A retry waits an hour. */
async function runJobs(tenant: Tenant, length: number, ...statuses: string[]) {
  await tenant.api('POST', '/configure', { queue: 'mail', options: { unordered: true, retryBackoffMs: 3_600_000 } });
  const items = Array.from({ length }, (_, i) => ({
    queue: 'mail',
    transactionId: `mail/${i}`,
    payload: celeryTask(i),
  }));
  await tenant.api('POST', '/push', { items });
  for (const status of statuses) await tenant.api('POST', '/ack', { ...(await pop(tenant)), status, error });
}

test('a failing Celery task is shown as a call, and can be retried from its page', async ({ ui, tenant }) => {
  await runJobs(tenant, 3, 'failed', 'failed', 'dlq');
  await ui.open('');
  await ui.follow(`Jobs in mail are failing for mailers, with 2 retrying: ${error}`);
  await expect(ui.row('mail/1').getByRole('cell')).toContainText(['mail/1', /1 attemptDue .*\d\d:\d\d/, error]);
  await expect(ui.row('mail/1')).toContainText(shownTask(1));
  await ui.follow('mail/1');
  await expect(ui.main.getByRole('group', { name: 'Task' })).toContainText(shownTask(1));
  await expect(ui.row('mailers')).toContainText(error);
  await ui.click('Retry now');
  await ui.expectToast('The job is due now');
  expect(await pop(tenant)).toMatchObject({ transactionId: 'mail/1' });
  await ui.open('dead-letters');
  await expect(ui.row('mail/2')).toContainText(shownTask(2));
});

test('the message filter selects the state that the list shows', async ({ ui, tenant }) => {
  await runJobs(tenant, 3, 'completed', 'completed', 'completed');
  await tenant.api('GET', '/pop/queue/mail?wait=true&batch=1&autoAck=true');
  await ui.open('messages');
  await ui.fill({ State: ['waiting'] });
  await expect(ui.row('mail/')).toHaveText([/^mail\/2.*Waiting/, /^mail\/1.*Waiting/]);
  await ui.fill({ State: ['completed'] });
  await expect(ui.row('mail/')).toHaveText([/^mail\/0.*Finished/]);
  await expect(ui.row('mail/0')).toContainText(shownTask(0));
});

test('delayed jobs can be found, run and cancelled, and a rate limit says why jobs wait', async ({ ui, tenant }) => {
  await runJobs(tenant, 1);
  await ui.open('queues/detail', { queue: 'mail', tab: 'options' });
  await ui.main.getByText('More options').click();
  await ui.submit('Review changes', { 'Rate limit': '1 / hour' });
  await ui.save('Save options');
  await pop(tenant);
  const operations = ['a', 'b', 'c'].map((id) => ({
    op: 'push',
    queue: 'mail',
    txn: `later/${id}`,
    payload: btoa(JSON.stringify({ task: 'shop.remind', args: [id], kwargs: {} })),
    delayMs: 3_600_000,
  }));
  await tenant.api('POST', '/timers', { operations });

  await ui.open('messages', { q: 'later/c' });
  await ui.click('Cancel', ui.row('Delayed'));
  await ui.save('Cancel job');
  await ui.open('queues/detail', { queue: 'mail', tab: 'jobs' });
  await ui.follow('Delayed');
  await expect(ui.row('later/')).toHaveText([/^later\/a.*shop\.remind\("a"\)/, /^later\/b/]);
  await ui.click('Retry now', ui.row('later/b'));
  await expect(ui.main).toContainText('Jobs in 1 partition wait for the rate limit of 1/h');
  await expect(ui.main.locator('.stats strong')).toHaveText(['1', '1', '1', '0', '0']);
  await ui.open('queues');
  await expect(ui.row('mail').getByRole('cell').nth(6)).toHaveText('1');
  await expect(ui.main.getByRole('columnheader').nth(6)).toContainText('Delayed');
});

test('a hold says why jobs wait, and can be ended @long', async ({ ui, tenant }) => {
  await runJobs(tenant, 2);
  await tenant.api('POST', '/ack', {
    ...(await pop(tenant)),
    status: 'retry',
    delayMs: 3_600_000,
    holdPartition: true,
  });
  await ui.open('queues/detail', { queue: 'mail', tab: 'jobs' });
  await expect(ui.main).toContainText('A handler has put 1 partition on hold');
  await ui.click('Retry all now');
  await ui.save('Retry all now');
  await expect(ui.main).not.toContainText('on hold');
});

test('a crash suspect says why it waits, and can be retried @long', async ({ ui, tenant }) => {
  await runJobs(tenant, 1);
  for (let i = 0; i < 2; i++) await tenant.api('GET', '/pop/queue/mail?wait=true&leaseSeconds=1');
  await expect
    .poll(() => tenant.api('GET', '/jobs?queue=mail&state=retrying'))
    .toMatchObject({ jobs: [{ suspect: true }] });
  await ui.open('queues/detail', { queue: 'mail', tab: 'jobs', state: 'retrying' });
  await ui.click('Retry now', ui.row('Crash suspect'));
  await expect(ui.row('mail/0')).toContainText('Due now');
});

test("count, retry and cancel a group's jobs, as far as the role allows @long", async ({ ui, tenant, server }) => {
  const counts = ui.main.locator('.stats strong');
  await runJobs(tenant, 60, 'dlq', 'failed', 'failed', 'failed');
  await pop(tenant);
  await pop(tenant, 'archive');
  await ui.open('queues/detail', { queue: 'mail', tab: 'jobs', group: 'archive', state: 'waiting' });
  await expect(counts).toHaveText(['0', '59', '1', '0', '0']);
  await ui.field('Consumer group').selectOption('mailers');
  await expect(counts).toHaveText(['0', '55', '1', '3', '1']);
  await ui.click('Next');
  await ui.click('Cancel', ui.row('mail/58'));
  await ui.save('Cancel job');
  await expect(counts).toHaveText(['0', '54', '1', '3', '1']);
  await expect(ui.row('mail/')).toHaveText([/^mail\/55/, /^mail\/56/, /^mail\/57/, /^mail\/59/]);

  await ui.follow('Retrying');
  await ui.click('Retry now', ui.row('mail/2'));
  await expect(ui.row('Due now')).toHaveText([/^mail\/2/]);
  await ui.act('Retry all now');
  await ui.expectToast('2 jobs made due');
  await expect(ui.row('Due now')).toHaveCount(3);
  const retrying = ui.page.url();

  await ui.go('Access', 'Audit log');
  await expect(ui.row('Job cancelled')).toContainText('For mailers · Offset 58 in Default · Was waiting');
  await expect(ui.row('Jobs retried')).toContainText('For mailers · 2 jobs');

  const grant = (email: string, role: string) =>
    server.admin('POST', `/clusters/${tenant.slug}/members`, { email, roles: [role] });
  const successor = `next@${tenant.slug}.test`;
  await server.admin('POST', '/users', { email: successor, tenant: tenant.slug });
  await grant(successor, 'admin');
  for (const [role, buttons] of Object.entries({
    consumer: ['Retry all now', 'Cancel', 'Cancel', 'Cancel'],
    viewer: [],
  })) {
    await grant(tenant.email, role);
    await ui.page.goto(retrying);
    await expect(ui.row('mail/')).toHaveCount(3);
    await expect(ui.row('shop.send')).toHaveCount(role === 'viewer' ? 0 : 3);
    await expect(ui.main.getByRole('button')).toHaveText(buttons);
  }
});

test('search finds a dead job, replays it and leads to its copy @long', async ({ ui, tenant }) => {
  await runJobs(tenant, 1, 'dlq');
  await ui.open('messages', { q: 'mail/0' });
  await ui.follow('mail/0', ui.row('Dead'));
  await ui.expectTitle('Job');
  await ui.act('Replay');
  await expect(ui.row('Replayed')).toContainText(error);
  await ui.follow('Jobs');
  await expect(ui.row('Replayed')).toContainText(error);
  await ui.follow('Its copy is waiting');
  await expect(ui.main).toContainText('dlq:');
  await ui.click('Cancel');
  await ui.save('Cancel job');
  await expect(ui.main).toContainText('StateCancelled');
  await expect(ui.row('mailers').getByRole('button')).toHaveCount(0);

  await tenant.api('DELETE', '/queues/mail/clear');
  await ui.follow('search for its ID');
  await expect(ui.field('Search')).toHaveValue(/^dlq:/);
});

test('a queue opens on the group that is behind, with failures first, and can be searched', async ({ ui, tenant }) => {
  await runJobs(tenant, 53, 'completed', 'dlq', 'failed');
  await pop(tenant);
  await tenant.api('GET', '/pop/queue/mail?consumerGroup=archive&subscriptionMode=new');
  await ui.open('queues/detail', { queue: 'mail' });
  await expect(ui.field('Consumer group')).toHaveValue('mailers');
  await expect(ui.row(/^mail\/[0-4]Default/)).toHaveText([
    /2DefaultRetrying.*Ann.*SMTP/,
    /1DefaultDead 1 failure.*Ann.*SMTP/,
    /Running/,
    /Waiting/,
  ]);
  await ui.expectUsableEverywhere();
  await ui.click('Next');
  await ui.follow('mail/52');
  await expect(ui.field('Payload')).toBeVisible();
  await ui.follow('Jobs');
  await expect(ui.row('mail/')).toHaveText([/^mail\/51/, /^mail\/52/]);

  await ui.field('Search').pressSequentially('smtp');
  await expect(ui.row('mail/')).toHaveText([/^mail\/2/, /^mail\/1/]);
  await ui.fill({ Search: '[17,' });
  await expect(ui.row('mail/')).toHaveText([/^mail\/17/]);
  await ui.fill({ Search: 'mail/1' });
  await ui.act('Replay');
  await expect(ui.row('mail/')).toHaveText([/Replayed/]);
});

test('without failures, a queue opens on the largest backlog, and then on a group with dead letters', async ({
  ui,
  tenant,
}) => {
  await tenant.push('orders', 3);
  await tenant.consume('orders', 'archive', 3);
  await tenant.consume('orders', 'billing', 3, 'declined');
  await tenant.consume('orders', 'shipping', 1);
  await ui.open('queues/detail', { queue: 'orders' });
  await expect(ui.main).toContainText('Jobs of shipping. Other groups have dead letters.');
  await tenant.consume('orders', 'shipping', 2);
  await expect(ui.stat('Waiting')).toHaveText('0');
  await expect(ui.field('Consumer group')).toHaveValue('shipping');
  await ui.page.reload();
  await expect(ui.row('declined')).toHaveCount(3);
});

for (const use of ['hover', 'focus'] as const)
  test(`rows keep their place during ${use}, while other jobs die and leave`, async ({ ui, tenant }) => {
    await runJobs(tenant, 3, 'dlq', 'dlq');
    await ui.open('queues/detail', { queue: 'mail', state: 'dead' });
    const button = ui.row('mail/0').getByRole('button', { name: 'Replay' });
    await button[use]();
    const place = await button.boundingBox();
    await tenant.api('DELETE', '/dlq?queue=mail&limit=1');
    await tenant.api('POST', '/ack', { ...(await pop(tenant)), status: 'dlq', error: 'another error' });
    await expect(ui.row('mail/')).toHaveText([/^mail\/1/, /^mail\/0/, /^mail\/2/]);
    expect(await button.boundingBox()).toEqual(place);
    await ui.row('mail/1').getByRole('button', { name: 'Replay' }).dispatchEvent('click');
    await expect(ui.dialog).toBeHidden();

    await (use === 'hover' ? button.click() : ui.page.keyboard.press('Enter'));
    await ui.expectSummary({
      Cluster: tenant.slug,
      Queue: 'mail',
      'Consumer group': 'mailers',
      Partition: 'Default',
      Job: 'mail/0',
      Affects: '1 dead letter',
    });
    await ui.save('Replay');
    await expect(ui.row('mail/')).toHaveText([/^mail\/2/]);
  });

async function killJobs(tenant: Tenant, partition: string, length: number) {
  for (let i = 0; i < length; i++) {
    await tenant.api('POST', '/push', { items: [{ queue: 'mail', partition, payload: i }] });
    await tenant.consume('mail', 'mailers', 1, error);
  }
}

for (const action of ['Delete all', 'Replay all'])
  test(`${action} takes only the dead letters that match the typed filter and were counted`, async ({ ui, tenant }) => {
    await killJobs(tenant, 'live', 10);
    await killJobs(tenant, 'test', 2);
    await ui.open('queues/detail', { queue: 'mail', state: 'dead' });
    await expect(ui.row('SMTP')).toHaveCount(12);
    await ui.field('Partition').pressSequentially('test');
    await ui.click(action);
    await ui.expectSummary({
      Cluster: tenant.slug,
      Queue: 'mail',
      'Consumer group': 'mailers',
      Partition: 'test',
      Affects: '2 dead letters',
    });
    await killJobs(tenant, 'test', 1);
    await (action === 'Delete all' ? ui.confirm(action, 'mail') : ui.save(action));
    await expect(ui.page.locator('body')).toContainText(/2 dead letters deleted|2 of 2 replayed/);
    expect(await tenant.api('GET', '/dlq?queue=mail')).toMatchObject({ total: 11 });
  });

test('Retry all now takes only the partition that the list shows', async ({ ui, tenant }) => {
  await runJobs(tenant, 1, 'failed');
  await tenant.push('mail');
  await tenant.api('POST', '/ack', { ...(await pop(tenant)), status: 'failed' });
  await ui.open('queues/detail', { queue: 'mail' });
  await ui.submit('Retry all now', { Partition: 'p0' });
  await expect(ui.dialog).toContainText('Partitionp0Affects1 retrying job');
  await ui.save('Retry all now');
  await ui.expectToast('1 job made due');
});

const stack = 'smtp down\n    at send (mail.js:3:9)\n    at run (worker.js:8:1)';

/** Opens the page of a job that two groups have rejected and one has completed. */
async function openSharedJob(ui: Dashboard, tenant: Tenant) {
  await tenant.push('orders');
  await tenant.consume('orders', 'billing', 1, 'card declined');
  await tenant.consume('orders', 'ledger', 1);
  await tenant.consume('orders', 'mailer', 1, stack);
  await ui.open('queues/detail', { queue: 'orders', group: 'billing' });
  await ui.follow('orders-0');
}

test("a job's page has each group's state, error and dead letter", async ({ ui, tenant }) => {
  await openSharedJob(ui, tenant);
  await expect(ui.row(/./)).toHaveText([/^billingDead.*card declined/, /^ledgerFinished/, /^mailerDead.*smtp down/]);
  expect(await ui.main.locator('.notice', { hasText: 'for mailer' }).innerText()).toContain(stack);
  await ui.expectUsableEverywhere();
  await ui.act('Replay', ui.row('billing'));
  await expect(ui.row('billing')).toContainText(/Replayed.*card declined/);
  expect(await tenant.api('GET', '/dlq?queue=orders')).toMatchObject({ messages: [{ consumerGroup: 'mailer' }] });
  await ui.click('Delete', ui.row('mailer'));
  await ui.confirm('Delete', 'delete');
  expect(await tenant.api('GET', '/dlq?queue=orders')).toMatchObject({ messages: [] });
});

test('the filter Error selects an error of several lines', async ({ ui, tenant }) => {
  await tenant.push('orders', 3);
  await tenant.consume('orders', 'mailer', 2, `${stack}\n`);
  await tenant.consume('orders', 'mailer', 1, 'smtp down');
  await ui.open('dead-letters', { queue: 'orders' });
  await expect(ui.row('smtp down')).toHaveCount(3);
  await ui.field('Error').selectOption({ index: 1 });
  await expect(ui.row('smtp down')).toHaveText([/mail\.js/, /mail\.js/]);
});

test('a search shows its matches while the errors are slow or fail', async ({ ui, tenant }) => {
  await runJobs(tenant, 2, 'dlq');
  const slow = new Promise<Route>((resolve) => void ui.page.route('**/api/v1/messages?*', resolve));
  await ui.open('messages', { q: 'mail/1' });
  await expect(ui.row('mail/')).toHaveText([/^mail\/1/]);
  await expect(ui.main).toContainText('Searching · 1 found');
  await (await slow).fulfill({ status: 503, json: { error: 'The read took too long' } });
  await expect(ui.main).toContainText('Some errors were not compared: The read took too long');
  await expect(ui.row('mail/')).toHaveText([/^mail\/1/]);
  await ui.fill({ Search: 'smtp' });
  await expect(ui.row('mail/')).toHaveText([/^mail\/0/]);
});

test('a search keeps a chosen state, and otherwise covers all', async ({ ui, tenant }) => {
  await runJobs(tenant, 60, 'dlq', 'completed');
  await ui.open('queues/detail', { queue: 'mail' });
  await ui.fill({ Search: 'mail/1' });
  await expect(ui.row('mail/')).toHaveText([/^mail\/1.*Finished/]);
  await ui.fill({ Search: '' });
  await expect(ui.field('State')).toHaveValue('open');
  await ui.fill({ State: ['dead'], Search: 'ann' });
  await expect(ui.main.locator('.search-progress')).toHaveText('Search complete · 1 foundSearch again');
  await expect(ui.row('mail/')).toHaveText([/^mail\/0.*Dead/]);
  await expect(ui.main.getByRole('button', { name: / all$/ })).toHaveCount(0);
  await expect(ui.main).toContainText('59 more jobs matched in other states');
  await ui.follow('Show all states');
  await expect(ui.row('mail/')).toHaveCount(50);
  await expect(ui.field('State')).toHaveValue('all');
});

test('a search for a common text in a rare state stops after a thousand matches', async ({ ui, tenant }) => {
  await tenant.api('POST', '/push', { items: Array.from({ length: 1200 }, () => ({ queue: 'mail', payload: 'ann' })) });
  await ui.open('queues/detail', { queue: 'mail', state: 'dead', q: 'ann' });
  await expect(ui.main).toContainText('Search stopped · 0 found in 1,000 of');
  await ui.click('Continue');
  await expect(ui.main).toContainText('Search complete');
});

test('Cancel selected goes on after a finished job, and repeats no cancel', async ({ ui, tenant }) => {
  await runJobs(tenant, 4, 'dlq');
  const running = await pop(tenant);
  const timer = { op: 'schedule', queue: 'mail', timerKey: 'k', txn: 'later', payload: btoa('1'), delayMs: 3_600_000 };
  await tenant.api('POST', '/timers', { operations: [timer] });
  await ui.open('queues/detail', { queue: 'mail' });
  await ui.submit('Cancel selected', { 'Select all on this page': true, 'Select mail/3': false });
  await expect(ui.dialog).toContainText('Jobmail/1, mail/2, laterAffects3 jobs');
  await tenant.api('POST', '/ack', running);
  await ui.click('Cancel jobs');
  await ui.expectError('1 of 3 jobs not cancelled');
  const counts = async () => (await tenant.api<{ counts: object }>('GET', '/jobs?queue=mail')).counts;
  expect(await counts()).toMatchObject({ waiting: 1, dead: 1, delayed: 0 });

  await tenant.api('POST', '/timers', { operations: [timer] });
  await Promise.all([ui.page.waitForResponse('**/jobs/cancel'), ui.click('Cancel jobs')]);
  await ui.expectError('1 of 3 jobs not cancelled');
  expect(await counts()).toMatchObject({ delayed: 1 });
  await ui.click('Keep jobs');
  await expect(ui.field('Select later')).not.toBeChecked();
  await ui.submit('Cancel selected', { 'Select later': true, 'Select mail/3': true });
  const refusal = { status: 429, json: { error: 'rate limit exceeded', retry_after_ms: 50 } };
  await ui.page.route('**/jobs/cancel', (route) => route.fulfill(refusal), { times: 2 });
  await ui.save('Cancel jobs');
  await ui.expectToast('2 jobs cancelled');
});

test('a queue opens on its delayed job, and a phone shows the whole State filter', async ({ ui, tenant }) => {
  await runJobs(tenant, 1, 'completed');
  const operations = [{ op: 'push', queue: 'mail', txn: 'later', payload: btoa('1'), delayMs: 3_600_000 }];
  await tenant.api('POST', '/timers', { operations });
  await ui.page.setViewportSize({ width: 375, height: 700 });
  await ui.open('queues/detail', { queue: 'mail' });
  await expect(ui.row(/./)).toHaveText([/^later.*Delayed/]);
  const missingPixels = await ui.field('State').evaluate((select) => {
    const shown = select.clientWidth;
    select.style.width = 'max-content';
    return select.clientWidth - shown;
  });
  expect(missingPixels).toBeLessThanOrEqual(0);
});
