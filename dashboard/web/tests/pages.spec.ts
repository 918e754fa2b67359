import { expect, test } from './support/fixtures';

const markup = `<img src=x onerror="alert('1')"></td><b>&amp;%2F?#`;

test('every page is accessible, fits a phone and shows markup as text @long', async ({
  operator: ui,
  tenant,
  server,
}) => {
  const { page } = ui;
  const { slug, email } = tenant;
  await tenant.api('POST', '/configure', { queue: markup, options: { namespace: markup, task: markup } });
  await tenant.api('POST', '/push', {
    items: [{ queue: markup, partition: markup, transactionId: markup, payload: { [markup]: markup } }],
  });
  const [delivery] = await tenant.consume(markup, markup, 1, markup);
  await tenant.api('POST', '/ephemeral/push', { queue: markup, partition: markup, messages: [{ payload: 1 }] });
  await tenant.api('POST', '/kv', { operations: [{ op: 'put', ns: 'carts', key: markup, value: 1, forever: true }] });
  await tenant.api('POST', '/traces', {
    transactionId: markup,
    partitionId: delivery?.partitionId,
    consumerGroup: markup,
    eventType: markup,
    traceNames: [markup],
    data: markup,
  });
  for (const resource of [`/tenants/${slug}`, `/users/${email}`, '/plans/no-limits'])
    await server.admin('PATCH', resource, { name: markup });
  await server.admin('POST', `/clusters/${slug}/keys`, { name: markup, scopes: ['read'] });
  await server.admin('POST', '/operator-keys', { name: markup, scopes: ['audit'] });
  await server.admin('PUT', `/tenants/${slug}/issuers/corp`, {
    issuer: 'https://id.test',
    audience: markup,
    rules: [],
    active: false,
  });
  const { cell } = await server.admin<{ cell: string }>('GET', `/clusters/${slug}`);

  // For each page of the navigation: text that the page must show, then links to follow with the text behind each.
  type Tour = Record<string, [shows: string, ...deeper: [link: string, shows: string][]]>;
  const clusterPages: Tour = {
    Overview: [markup],
    'Getting started': ['1 message stored'],
    Queues: [markup, [markup, markup], ['Dead', 'Replay all'], ['Activity', 'Partitions'], ['Options', 'Lease time']],
    'Consumer groups': [markup, [markup, markup]],
    Traces: [markup, [markup, JSON.stringify(markup)]],
    'Schedules and timers': ['No pending timers'],
    'Key-value store': ['carts', ['carts', markup]],
    'Ephemeral queues': [markup, [markup, 'Backlog']],
    'Plan and usage': ['Unlimited: Request rate', ['Message rate', 'The peak was'], ['Table', 'Peak storage']],
    'API keys': [markup],
    People: [markup],
    Notifications: ['Problems in my clusters'],
    'Audit log': ['Details'],
    Settings: [JSON.stringify(markup)], // a list of audiences quotes a name that has quotes
  };
  const operatorPages: Tour = {
    'Service overview': ['Traffic per cell'],
    System: ['Not configured', [cell, 'Spool depth']],
    Moves: ['Clusters that move to another cell'],
    Tenants: [markup, [slug, markup]],
    Clusters: [slug, [slug, 'sets no limits'], ['Overrides and shadow mode', 'Policies']],
    Plans: [markup, ['no-limits', 'Policies']],
    'Usage report': [slug],
    Findings: ['What needs attention in all clusters'],
    Backlogs: ['the largest backlog first'],
    'Refusal lookup': ['Recent refusals'],
    Users: [markup, [email, markup]],
    'Operator keys': [markup],
    'Operator webhooks': ['No webhooks yet'],
    'Global audit log': [slug],
  };

  async function check(shows: string) {
    await expect(page.locator('main, dialog').last()).toContainText(shows);
    await expect(page.locator('[role=progressbar], [role=alert], img, b')).toHaveText([]);
    await ui.expectUsableEverywhere();
  }

  async function explore([shows, ...deeper]: Tour[string]) {
    await check(shows);
    for (const [link, shows] of deeper) {
      await ui.follow(link);
      await check(shows);
    }
  }

  async function visit(tour: Tour) {
    await expect(ui.sidebar.getByRole('link').first()).toHaveText(Object.keys(tour)[0] ?? '');
    const visited: string[] = [];
    for (const entry of await ui.sidebar.getByRole('link').allInnerTexts()) {
      await ui.go(entry);
      await expect(ui.sidebar.locator('[aria-current]')).toHaveText(entry);
      const tabs = await ui.tabs.getByRole('link').allInnerTexts();
      for (const tab of tabs.length ? tabs : [undefined]) {
        const name = tab ?? entry;
        visited.push(name);
        await test.step(name, async () => {
          await ui.go(entry, tab);
          await explore(tour[name] ?? [name]);
        });
      }
    }
    expect(visited.sort()).toEqual(Object.keys(tour).sort());
  }

  await ui.open('account', { cluster: slug });
  await check('This session');
  await ui.enter('Operator');
  await visit(operatorPages);
  await ui.enter('Cluster');
  await visit(clusterPages);
  const hiddenPages: Tour = {
    streams: ['No stream queries'],
    messages: [markup, [markup, JSON.stringify(markup)]],
    'dead-letters': [markup],
  };
  for (const [path, steps] of Object.entries(hiddenPages)) {
    await ui.open(path, { cluster: slug });
    await explore(steps);
  }
  await ui.row(markup).first().getByRole('link').first().click();
  await check('Dead-lettered');
});

test('the content security policy blocks injected markup', async ({ page }) => {
  await page.goto('/');
  await expect(page.evaluate((html) => (document.body.innerHTML = html), markup)).rejects.toThrow('TrustedHTML');
});

test('keyboard, history, theme and phone menu', async ({ ui }) => {
  const { page } = ui;
  const press = async (...keys: string[]) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  await ui.open('queues');
  await expect(ui.main).toContainText('No queues yet');
  await press('Tab', 'Enter', 'Tab', 'Tab', 'Tab', 'Enter'); // skip to the content, and pass Guide and Search jobs
  await expect(ui.field('Name')).toBeFocused();
  await press('Escape');
  await expect(page.getByRole('button', { name: 'New queue' })).toBeFocused();
  await press('Enter', 'q', 'Enter');
  await ui.expectTitle('q');
  await ui.click('Delete');
  await page.goBack();
  await ui.expectTitle('Queues');
  await expect(ui.dialog).toBeHidden();

  await page.getByRole('button', { name: 'Dark theme' }).click();
  await ui.open('no-such-page');
  await ui.expectTitle('Page not found');
  await expect(page.locator('html')).toHaveCSS('color-scheme', 'dark');

  await page.setViewportSize({ width: 375, height: 700 });
  await page.getByRole('button', { name: 'Menu' }).click();
  await ui.go('Plan and usage');
  await ui.expectTitle('Plan and usage');
  await expect(ui.sidebar).toBeHidden();
});
