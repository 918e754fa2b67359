import { ChevronRight, CircleCheck, TriangleAlert } from 'lucide-preact';
import type { Query } from '../api/query';
import { DocsLink } from './docs';
import { Loaded, type Tone } from './feedback';
import { Card } from './layout';
import { useSteadyRows } from './steady-rows';

export type Finding = [tone: Tone, text: string, link: string, guide?: string];

/** The card "Needs attention", with the worst first. It says `allClear` only after a successful load. */
export function Findings({ query, found, allClear }: { query: Query<unknown>; found: Finding[]; allClear: string }) {
  const known = found.length > 0 || (query.data && !query.error);
  const sorted = found.toSorted(([a], [b]) => Number(b === 'bad') - Number(a === 'bad'));
  return (
    <Card title="Needs attention">
      <Loaded query={{ ...query, age: 0, data: known ? sorted : undefined }}>
        {(list) => <List found={list} allClear={allClear} />}
      </Loaded>
    </Card>
  );
}

function List({ found, allClear }: { found: Finding[]; allClear: string }) {
  const { shown, bodyProps } = useSteadyRows(found, ([, , link]) => link);
  return (
    <ul class="findings" {...bodyProps}>
      {shown.map(({ id, gone, row: [tone, text, link, guide] }) => (
        <li key={id} class={gone ? 'gone' : tone}>
          <TriangleAlert />
          <a href={link}>{text}</a>
          <DocsLink to={guide} class="guide">
            Guide
          </DocsLink>
          <ChevronRight />
        </li>
      ))}
      {!shown.length && (
        <li class="good">
          <CircleCheck />
          <span>
            <strong>All clear.</strong> {allClear}
          </span>
        </li>
      )}
    </ul>
  );
}
