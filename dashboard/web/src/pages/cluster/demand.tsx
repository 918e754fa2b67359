// The chart of what a cluster has asked of one limit.
import type { EffectiveLimits } from '../../api/control';
import { windows, type Demand, type Window } from '../../api/demand';
import { countsBytes, limitOf, showBurst, type Level } from '../../api/limits';
import type { Query } from '../../api/query';
import { Chart } from '../../ui/chart';
import { Loaded } from '../../ui/feedback';
import { Segmented } from '../../ui/layout';

const rateSeries = ['Busiest second', 'Average'];
const levelSeries = ['Peak'];

/** The value of a limit that a chart draws as a line. */
export const lineOf = (level: Level) => (level.mode === 'off' ? undefined : (level.limit ?? undefined));

function clock(seconds: number) {
  const date = new Date(seconds * 1000);
  const time = date.toTimeString().slice(0, 5);
  return date.getDate() === new Date().getDate() ? time : `${time} yesterday`;
}

/** Says in words what the chart shows. */
function summarize(level: Level, { samples, peak, window }: Demand) {
  if (!peak) return `Nothing was recorded in ${windows[window].name}.`;
  const [peakAt = 0] = samples.findLast((s) => s[1] === peak) ?? [];
  const highest = `The peak was ${limitOf(level).kind.format(peak)}, at ${clock(peakAt)}.`;
  const line = lineOf(level);
  if (line === undefined) return highest;
  const [first, ...later] = samples.filter(([, value = 0]) => value > line).map(([time]) => clock(time));
  const limit = `the limit of ${limitOf(level).kind.format(line)}`;
  if (!first) return `${highest} That is within ${limit}.`;
  const last = later.at(-1) ?? first;
  return `${highest} ${level.name === 'storage' ? 'Storage' : 'Demand'} was above ${limit} ${last === first ? `at ${first}` : `first at ${first}, and last at ${last}`}.`;
}

function whatCounts({ name }: Level, { limits }: EffectiveLimits) {
  if (name === 'delivery') return 'A refused pop has no size, so the real demand may be higher.';
  if (name === 'msgs' && limits.max_delivery_per_sec === null)
    return 'Pushes and their deliveries, also for refused pushes.';
  return 'It includes what was refused.';
}

interface Props {
  level: Level;
  effective: EffectiveLimits;
  window: Window;
  query: Query<Demand>;
}

export function DemandChart({ level, effective, window, query }: Props) {
  const { label, burst } = limitOf(level);
  const isStorage = level.name === 'storage';
  return (
    <div class="demand">
      <header>
        <div>
          <h3>
            {isStorage ? 'Stored' : 'Demand'} in {windows[window].name}
          </h3>
          <small>
            {isStorage ? `The highest sample of each ${windows[window].usageGroup}.` : whatCounts(level, effective)}
            {!!level.burst && ` The burst of ${showBurst(level, level.burst)} lets short peaks pass.`}
          </small>
        </div>
        <Segmented param="window" value={window} options={{ '1h': '1 h', '24h': '24 h' }} />
      </header>
      <Loaded query={query}>
        {(demand) => (
          <>
            <Chart
              label={`${label} in ${windows[window].name}`}
              summary={summarize(level, demand)}
              series={burst ? rateSeries : levelSeries}
              samples={demand.samples}
              minutes={windows[window].minutes}
              limit={lineOf(level)}
              unit={countsBytes(level) ? 'byteRate' : burst ? 'rate' : isStorage ? 'bytes' : 'count'}
            />
            <small>{summarize(level, demand)}</small>
          </>
        )}
      </Loaded>
    </div>
  );
}

/** Explains the server's suggestion for a limit, or that it has none. */
export function SuggestedLimit({ level, demand }: { level: Level; demand?: Demand }) {
  if (demand?.suggested === undefined || lineOf(level) === undefined) return null;
  const { suggested, window } = demand;
  if (!suggested && level.name === 'delivery') return null; // its history cannot show that the limit suffices
  if (!suggested) return <small>The current limit would have refused nothing in {windows[window].name}.</small>;
  return (
    <div class="suggestion">
      <strong>
        Suggested: {limitOf(level).kind.format(suggested.rate)}
        {!!suggested.burst && `, burst ${showBurst(level, suggested.burst)}`}
      </strong>
      <small>
        {level.name === 'delivery'
          ? 'Your consumers need at least this much. They may need more, since a refused pop has no size.'
          : `It would have refused nothing in ${windows[window].name}. Retries count as demand, so less may be enough.`}
      </small>
    </div>
  );
}
