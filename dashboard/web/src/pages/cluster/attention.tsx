// What needs attention in a cluster. The server computes the list, and also sends it to webhooks and by email.
import { live, useQuery } from '../../api/query';
import { standalone } from '../../api/session';
import { href } from '../../lib/router';
import { Findings, type Finding } from '../../ui/findings';

interface Report {
  items: { severity: 'critical' | 'warning'; text: string; error?: string; link: string; guide?: string }[];
  complete: boolean;
}

export function Attention() {
  const query = useQuery<Report>(standalone ? '/dashboard/findings' : '/api/console/findings', live);
  const found = (query.data?.items ?? []).map(({ severity, text, error, link, guide }): Finding => [
    severity === 'critical' ? 'bad' : 'warn',
    error ? `${text}: ${error}` : text,
    link,
    guide,
  ]);
  if (query.data?.complete === false)
    found.push(['warn', 'Part of the cluster could not be checked, so this list may be incomplete', href('queues')]);
  return (
    <Findings
      query={query}
      found={found}
      allClear="No failing jobs, refused requests, unread queues or dead letters, and no group is stopped or behind."
    />
  );
}
