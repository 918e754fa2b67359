// Operating a group's workers: pausing them, and scraping their backlog.
import { api } from '../../api/client';
import { groupName, type Group } from '../../api/queues';
import { standalone } from '../../api/session';
import { plural } from '../../lib/format';
import { ConfirmButton, Dialog, Opens } from '../../ui/dialog';
import { Code } from '../../ui/values';

/** `url` is that of the group on its queue. */
export function PauseOrResume({ url, group }: { url: string; group: Group }) {
  const target = { Queue: group.queue, 'Consumer group': groupName(group.name) };
  const subject = { target, count: `A backlog of ${plural(group.lagMessages, 'job')}`, harmless: true };
  return group.pausedAt ? (
    <ConfirmButton label="Resume" {...subject} run={() => api.post(`${url}/resume`, {})} done="Group resumed">
      The group's consumers receive this queue's messages again.
    </ConfirmButton>
  ) : (
    <ConfirmButton label="Pause" {...subject} run={() => api.post(`${url}/pause`, {})} done="Group paused">
      The group receives no more messages from this queue, and can finish those it holds. Pushes and retention continue.
    </ConfirmButton>
  );
}

const scrapeConfig = [
  'scrape_configs:',
  '  - job_name: queengate',
  `    scheme: ${location.protocol.slice(0, -1)}`,
  '    metrics_path: /api/v1/metrics',
  ...(standalone ? [] : ['    authorization: { credentials_file: queengate.key }']),
  `    static_configs: [{ targets: ['${location.host}'] }]`,
].join('\n');

export function ScrapeHelp() {
  return (
    <Opens label="Prometheus">
      <Dialog title="Scrape with Prometheus" wide>
        <p>
          Prometheus can collect each group's backlog, backlog age and dead letters.
          {!standalone && ' Save an API key with the read scope as queengate.key.'}
        </p>
        <Code label="Scrape configuration" text={scrapeConfig} />
      </Dialog>
    </Opens>
  );
}
