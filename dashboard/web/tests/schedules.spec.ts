import { expect, test } from './support/fixtures';

test('create, pause, edit and delete a schedule', async ({ ui }) => {
  const name = 'leap/<b>day</b>?';
  const payload = '{"data":12345678901234567890}';
  await ui.open('schedules');
  await ui.click('New schedule');
  await ui.save('Save', { Name: name, Queue: 'reports', Cron: '0 12 29 2 *', Payload: payload });
  await expect(ui.row(name)).toContainText('Feb 29');

  await ui.click('Pause', ui.row(name));
  await ui.save('Pause');
  await ui.click('Edit', ui.row(name));
  await expect(ui.field('Payload')).toHaveValue(payload);
  await ui.expectAccessible();
  await ui.save('Save', { 'Time zone': 'Europe/Berlin' });
  await expect(ui.row(name)).toContainText(/Europe\/Berlin.*Paused/);

  await ui.click('Delete', ui.row(name));
  await ui.save('Delete');
  await expect(ui.main).toContainText('No schedules');
});
