import { expect, type Locator, type Page } from '@playwright/test';
import axe from 'axe-core';

/** Values by the label of their field. A list holds the value of a select's option. */
type Fields = Record<string, string | boolean | [string]>;

/** Operates the dashboard by roles and labels, as a user does. */
export class Dashboard {
  readonly dialog: Locator;
  readonly main: Locator;
  readonly sidebar: Locator;
  readonly tabs: Locator;
  /** Script errors, CSP violations, requests to other hosts and the API's warnings. Each fails the test. */
  readonly problems: string[] = [];

  constructor(readonly page: Page) {
    this.dialog = page.getByRole('dialog');
    this.main = page.getByRole('main');
    this.sidebar = page.getByRole('navigation', { name: 'Pages', exact: true });
    this.tabs = page.getByRole('navigation', { name: 'Related pages' });
    page.on('pageerror', (error) => this.problems.push(String(error)));
    page.on('console', (message) => {
      if (message.type() === 'error' && !message.text().startsWith('Failed to load resource'))
        this.problems.push(message.text());
    });
    page.on('response', (response) => {
      const warning = response.headers()['x-queen-warning'];
      if (warning) this.problems.push(`${response.url()}: ${warning}`);
    });
    page.on('request', (request) => {
      if (!request.url().startsWith('http://127.0.0.1:')) this.problems.push(`request to ${request.url()}`);
    });
  }

  async open(path: string, params: Record<string, string> = {}) {
    await this.page.goto(`/dashboard/${path}?${new URLSearchParams(params).toString()}`);
  }

  /** The open dialog, or else the page. */
  private get front() {
    return this.page.locator('main, dialog[open]').last();
  }

  /** Switches an operator's navigation. */
  async enter(area: 'Cluster' | 'Operator') {
    await this.follow(area, this.page.getByRole('banner'));
  }

  /** Opens an entry of the sidebar, and then one of its tabs. */
  async go(entry: string, tab?: string) {
    await this.follow(entry, this.sidebar);
    if (tab) await this.follow(tab, this.tabs);
  }

  /** Opens the list of jobs for all queues. */
  async searchJobs() {
    await this.go('Queues');
    await this.follow('Search jobs');
  }

  async follow(name: string, within = this.front) {
    await within.getByRole('link', { name, exact: true }).first().click();
  }

  async click(name: string, within = this.front) {
    await within.getByRole('button', { name, exact: true }).first().click();
  }

  field(label: string) {
    return this.front.getByLabel(label, { exact: true });
  }

  async fill(fields: Fields) {
    for (const [label, value] of Object.entries(fields)) {
      if (typeof value === 'string') await this.field(label).fill(value);
      else if (typeof value === 'boolean') await this.field(label).setChecked(value);
      else await this.field(label).selectOption(value);
    }
  }

  async submit(button: string, fields: Fields = {}) {
    await this.fill(fields);
    await this.click(button);
  }

  /** Submits a dialog and expects it to close. */
  async save(button: string, fields: Fields = {}) {
    await this.submit(button, fields);
    await expect(this.dialog).toHaveText([]);
  }

  /** Runs an action whose dialog only asks whether to go on. */
  async act(name: string, within?: Locator) {
    await this.click(name, within);
    await this.save(name);
  }

  /** Expects everything that the open confirmation names, by label and in order. */
  async expectSummary(facts: Record<string, string | RegExp>) {
    await expect(this.dialog.locator('.confirm-summary').locator('dt, dd')).toHaveText(Object.entries(facts).flat());
  }

  /** Passes a typed confirmation, after checking that a wrong name does not. */
  async confirm(button: string, name: string) {
    const label = `Type “${name}” to confirm`;
    await this.field(label).fill(`${name}x`);
    await expect(this.dialog.getByRole('button', { name: button })).toBeDisabled();
    await this.save(button, { [label]: name });
  }

  /** Opens one of the dialogs that owners and operators have for a person. */
  async manage(email: string, action: string) {
    await this.click('Manage', this.row(email));
    await this.click(action, this.dialog);
  }

  async logIn(Email: string, Password: string) {
    await this.submit('Log in', { Email, Password });
  }

  /** Makes the next dialog ask for the password, however long ago the last one did. */
  async expireConfirmation() {
    await this.page.evaluate(() => localStorage.setItem('confirmed-at', String(Date.now() - 5 * 60_000)));
  }

  async logOut() {
    await this.click('Log out', this.page.getByRole('banner'));
    await this.expectTitle('Log in');
  }

  /** Reads a secret or link from the dialog that shows it once, and closes the dialog. */
  async take(label: string) {
    const text = await this.field(label).innerText();
    await this.click('Close');
    return text;
  }

  row(text: string | RegExp) {
    return this.front.locator('tbody tr').filter({ hasText: text });
  }

  /** The row of a plan's limit, with its chart and remedy if it is open. */
  limit(label: string) {
    const button = this.page.getByRole('button', { name: label, exact: true });
    return this.main.getByRole('listitem').filter({ has: button });
  }

  stat(label: string) {
    return this.page
      .locator('.stats > div')
      .filter({ has: this.page.getByText(label, { exact: true }) })
      .locator('strong');
  }

  async expectTitle(title: string) {
    await expect(this.page.getByRole('heading', { level: 1 })).toHaveText(title);
  }

  async expectToast(text: string) {
    await expect(this.page.getByRole('status')).toContainText(text);
  }

  async expectError(text: string | RegExp) {
    await expect(this.front.getByRole('alert').first()).toContainText(text);
  }

  /** Checks the page as it is, and again in the dark theme at the width of a phone. */
  async expectUsableEverywhere() {
    const { page } = this;
    await this.expectAccessible();
    await page.emulateMedia({ colorScheme: 'dark' });
    await page.setViewportSize({ width: 375, height: 700 });
    await expect(page.locator('html')).toHaveAttribute('data-theme', 'dark');
    await expect(page.locator('html')).toHaveJSProperty('scrollWidth', 375);
    await this.expectAccessible('color-contrast');
    await page.emulateMedia({ colorScheme: 'light' });
    await page.setViewportSize({ width: 1440, height: 900 });
  }

  /** Runs axe-core: all its default rules, or only the named ones. */
  async expectAccessible(...rules: string[]) {
    // Loading axe-core takes longer than running it, so it is loaded once per document.
    if (!(await this.page.evaluate(() => 'axe' in window))) await this.page.evaluate(axe.source);
    const found = await this.page.evaluate(async (runOnly) => {
      const { violations } = await (window as unknown as { axe: typeof axe }).axe.run({
        resultTypes: ['violations'],
        ...(runOnly.length > 0 && { runOnly }),
      });
      return violations.flatMap((v) => v.nodes.map((n) => `${v.id}: ${n.html}`));
    }, rules);
    expect.soft(found, this.page.url()).toEqual([]);
  }
}
