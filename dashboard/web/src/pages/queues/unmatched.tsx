import { SearchX } from 'lucide-preact';
import type { RenderableProps } from 'preact';
import { useQuery } from '../../api/query';
import { groupLabel, type Group, type QueueSummary } from '../../api/queues';
import { showName } from '../../lib/names';
import { here, useParams } from '../../lib/router';
import { Empty, Loaded } from '../../ui/feedback';

const suggestionsShown = 20;

/**
 * Wraps the empty state of a list that is filtered by exact names. If the filter `queue` or `consumerGroup` names nothing, "no
 * rows" would be a false all-clear: the user is told, and offered the names that contain the text.
 */
export function Unmatched({ children }: RenderableProps<object>) {
  const { queue, consumerGroup, partition } = useParams();
  const queues = useQuery<{ queues: QueueSummary[] }>(queue ? '/api/v1/resources/queues' : null);
  const groups = useQuery<Group[]>(consumerGroup ? '/api/v1/consumer-groups' : null);
  const empty = partition ? (
    <Empty icon={SearchX} title={`Nothing found in partition ${showName(partition)}`}>
      The partition's name must match exactly. <a href={here({ partition: null })}>Show all partitions</a>.
    </Empty>
  ) : (
    children
  );
  const ofGroup = consumerGroup ? (
    <Loaded query={groups}>
      {(all) => (
        <Named param="consumerGroup" noun="consumer group" typed={consumerGroup} names={all.map((g) => g.name)}>
          {empty}
        </Named>
      )}
    </Loaded>
  ) : (
    empty
  );
  if (!queue) return <>{ofGroup}</>;
  return (
    <Loaded query={queues}>
      {(list) => (
        <Named param="queue" noun="queue" typed={queue} names={list.queues.map((q) => q.name)}>
          {ofGroup}
        </Named>
      )}
    </Loaded>
  );
}

interface NamedProps {
  param: string;
  noun: string;
  typed: string;
  names: string[];
}

function Named({ param, noun, typed, names, children }: RenderableProps<NamedProps>) {
  const exists = names.includes(typed);
  const similar = [...new Set(names)].filter((name) => groupLabel(name).toLowerCase().includes(typed.toLowerCase()));
  if (exists) return <>{children}</>;
  return (
    <Empty icon={SearchX} title={`No ${noun} is named ${showName(typed)}`}>
      {similar.length ? 'Choose one: ' : <a href={here({ [param]: null })}>Remove this filter</a>}
      {similar.slice(0, suggestionsShown).map((name, i) => (
        <span key={name}>
          {i > 0 && ', '}
          <a href={here({ [param]: name })}>{groupLabel(name)}</a>
        </span>
      ))}
      {similar.length > suggestionsShown && ', …'}
    </Empty>
  );
}
