import { expect, test } from './support/fixtures';

test('schedule, inspect, cancel and fire timers with headers', async ({ ui, tenant }) => {
  const key = 'cart/<b>1</b>?';
  await ui.open('timers');
  await expect(ui.main).toContainText('No pending timers');
  await ui.click('New timer');
  await ui.save('Schedule', {
    Queue: 'reminders',
    Key: key,
    Delay: '1h',
    Payload: '["żółw",12345678901234567890]',
    Headers: '{"kind":"<i>x</i>"}',
  });
  await ui.click('Inspect', ui.row(key));
  await expect(ui.dialog).toContainText(/"żółw",\s+12345678901234567890/);
  await expect(ui.dialog).toContainText('"kind": "<i>x</i>"');
  await ui.expectAccessible();
  await ui.page.keyboard.press('Escape');

  await ui.field('Key prefix').fill('cart/');
  await ui.page.keyboard.press('Enter');
  await expect(ui.main).toContainText('1 timer with this prefix');
  await ui.click('Cancel timer', ui.row(key));
  await ui.save('Cancel timer');
  await expect(ui.main).toContainText('No pending timers');

  await ui.click('New timer');
  await ui.save('Schedule', { Key: 'now', Delay: '0', Headers: '{"data":"kept"}' });
  await tenant.consume('reminders', 'g', 1);
  await ui.open('messages');
  await ui.main.getByRole('link', { name: /^now@/ }).click();
  await expect(ui.main).toContainText('"data": "kept"');
  await ui.click('Push a copy');
  await ui.save('Push');
  expect(await tenant.api('GET', '/pop/queue/reminders?consumerGroup=g&wait=true')).toMatchObject({
    messages: [{ headers: { data: 'kept' } }],
  });
});

test('a first timer does not close the dialog of a new schedule', async ({ ui }) => {
  await ui.page.route('**/resources/timers', async (route) => {
    await ui.dialog.waitFor();
    await route.fulfill({ json: { queues: [{ queue: 'reminders', timers: 1, more: false }] } });
  });
  await ui.open('schedules');
  await ui.click('New schedule');
  await expect(ui.main).toContainText('reminders');
  await ui.expectAccessible();
  await expect(ui.dialog).toBeVisible();
});
