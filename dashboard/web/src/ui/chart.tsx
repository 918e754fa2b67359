import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { bytes, compact, count } from '../lib/format';
import { useStore } from '../lib/store';
import { theme } from '../lib/theme';

const height = 200;
const [violet, green, amber, red] = ['#7565f0', '#14a88a', '#e0922b', '#dc3d4b'];
const colors = [violet, green, amber];

/** Refusals and failures are red in every chart, and completions green. */
const fixedColors: Partial<Record<string, string>> = {
  Refused: red,
  Failed: red,
  Completed: green,
  Delivered: amber,
  Average: green,
};
const colorOf = (labels: string[], i: number) => fixedColors[labels[i] ?? ''] ?? colors[i] ?? '';

/** Draws up to two series as bars that stand on either side of their time. */
const barSeries = (color: string, i: number): uPlot.Series => ({
  width: 0,
  fill: color,
  paths: uPlot.paths.bars?.({ align: i ? 1 : -1, size: [0.42, 24] }),
  points: { show: false },
});

/** Writes a time as precisely as steps of that many seconds need. A day may be 23 hours. */
function clock(seconds: number, step: number) {
  const date = new Date(seconds * 1000);
  if (step >= 23 * 3600) return date.toLocaleDateString('en', { month: 'short', day: 'numeric' });
  return date.toTimeString().slice(0, step < 60 ? 8 : 5);
}

const stepOf = ({ data: [times] }: uPlot) => (times[1] ?? 0) - (times[0] ?? 0);

interface ChartProps {
  label: string;
  /** Must keep its identity between renders. */
  series: string[];
  samples: Sample[];
  /** The text alternative. By default it gives the latest values. */
  summary?: string;
  /** Suits totals per period. Lines suit rates and levels. */
  bars?: boolean;
  /** Makes the axis span that long up to now, whatever the samples cover. */
  minutes?: number;
  /** Is drawn as a line, above which the first series is red. */
  limit?: number;
  unit?: keyof typeof units;
}

const binarySteps = Array.from({ length: 50 }, (_, power) => 2 ** power);

const units = {
  count: { value: count, tick: compact, axis: { size: 44 } },
  rate: { value: (n: number) => `${n < 1 ? compact(n) : count(n)}/s`, tick: compact, axis: { size: 44 } },
  bytes: { value: bytes, tick: bytes, axis: { size: 64, incrs: binarySteps } },
  byteRate: { value: (n: number) => `${bytes(n)}/s`, tick: bytes, axis: { size: 64, incrs: binarySteps } },
};

/** Paints with one color above a value, and with another below it. */
const splitAt = (value: number, above: string, below: string) => (plot: uPlot) => {
  const y = plot.valToPos(value, 'y', true);
  if (!Number.isFinite(y)) return below; // there is no scale before the first data
  const gradient = plot.ctx.createLinearGradient(0, y - 1, 0, y);
  gradient.addColorStop(0, above);
  gradient.addColorStop(1, below);
  return gradient;
};

/** The series that follow the caller's in a chart with a limit. */
const limitLabels = ['Excess', 'Current limit'];

/** The value of each series at one time. */
function valuesOf([, ...values]: Sample, series: string[], limit?: number) {
  const own = series.map((_, i) => values[i] ?? null);
  return limit === undefined ? own : [...own, Math.max(0, (values[0] ?? 0) - limit), limit];
}

type Look = Pick<ChartProps, 'bars' | 'minutes' | 'limit' | 'unit'> & { width: number; dark: boolean };

function seriesOptions(labels: string[], { bars, limit, dark, unit = 'count' }: Look): uPlot.Series[] {
  const value = (_: uPlot, n: number | null) => (n === null ? '' : units[unit].value(n));
  const own = labels.map((label, i): uPlot.Series => ({
    label,
    value,
    width: unit === 'count' ? 2 : 1.5,
    stroke: colorOf(labels, i),
    fill: i === 0 ? `${violet}1f` : undefined,
    points: { show: (plot) => plot.data[0].length < 3 },
    ...(bars && barSeries(colorOf(labels, i), i)),
    ...(limit !== undefined &&
      i === 0 && { stroke: splitAt(limit, red, violet), fill: splitAt(limit, `${red}47`, `${violet}1f`) }),
  }));
  if (limit === undefined) return own;
  const [excess, line] = limitLabels;
  return [
    ...own,
    { label: excess, value, scale: 'legend', paths: () => null, points: { show: false } },
    {
      label: line,
      value,
      class: 'limit',
      stroke: dark ? '#ecedf3' : '#191a23',
      width: 1.5,
      dash: [6, 4],
      points: { show: false },
    },
  ];
}

function options(labels: string[], look: Look): uPlot.Options {
  const { width, dark, bars, minutes, limit, unit = 'count' } = look;
  const axis = { stroke: dark ? '#9da1b4' : '#5e6173', font: '11px Inter, sans-serif', ticks: { show: false } };
  const markers = [...labels.map((_, i) => colorOf(labels, i)), red, 'currentColor'];
  const marker = (_: uPlot, i: number) => markers[i - 1] ?? '';
  return {
    width,
    height,
    cursor: { y: false, drag: { x: false }, ...(limit !== undefined && { points: { show: false } }) },
    legend: { markers: { width: 2, fill: marker, stroke: marker } },
    scales: {
      x: {
        range: (plot, _, max) => {
          const last = plot.data[0].at(-1) ?? max;
          if (minutes) {
            const end = Math.max(Date.now() / 1000, plot.data[0].at(-1) ?? 0);
            return [end - minutes * 60, end];
          }
          const margin = bars ? stepOf(plot) / 2 : 0;
          return [Math.min(plot.data[0][0] ?? last, last - 60) - margin, last + margin];
        },
      },
      y: { range: (_plot, _min, max) => [0, Math.max(1, max * 1.15)] },
    },
    hooks: {
      // The axis is drawn on a canvas, where tests cannot read it.
      draw: [
        ({ root, scales: { x } }) => (root.dataset.minutes = String(Math.round(((x?.max ?? 0) - (x?.min ?? 0)) / 60))),
      ],
    },
    axes: [
      {
        ...axis,
        size: 28,
        space: 80,
        grid: { show: false },
        values: (_plot, ticks, _axis, _space, step) => ticks.map((t) => clock(t, step)),
      },
      {
        ...axis,
        ...units[unit].axis,
        grid: { stroke: dark ? '#292c38' : '#ececf2', width: 1 },
        values: (_, ticks) => ticks.map(units[unit].tick),
      },
    ],
    series: [
      { value: (plot, t: number | null) => (t === null ? '' : clock(t, stepOf(plot))) },
      ...seriesOptions(labels, look),
    ],
  };
}

/** A time in Unix seconds and a value per series. A missing value is drawn as a gap. */
export type Sample = [time: number, ...values: number[]];

/** How many samples each key moves the cursor. */
const cursorKeys: Partial<Record<string, number>> = {
  ArrowLeft: -1,
  ArrowRight: 1,
  PageUp: -10,
  PageDown: 10,
  Home: -Infinity,
  End: Infinity,
};

export function Chart({ label, series, samples, summary, bars, minutes, limit, unit = 'count' }: ChartProps) {
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>();
  const dark = useStore(theme) === 'dark';
  /** The time that the keyboard has selected. */
  const [selected, setSelected] = useState<number>();
  const labels = limit === undefined ? series : [...series, ...limitLabels];
  useLayoutEffect(() => {
    const element = box.current;
    if (!element) return;
    const look = { width: element.clientWidth, dark, bars, minutes, limit, unit };
    const chart = (plot.current = new uPlot(options(series, look), [[]], element));
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [series, dark, bars, minutes, limit, unit]);
  useLayoutEffect(() => {
    const chart = plot.current;
    const rows = samples.map((sample) => valuesOf(sample, series, limit));
    chart?.batch(() => chart.setData([samples.map((s) => s[0]), ...labels.map((_, i) => rows.map((row) => row[i]))]));
    if (selected !== undefined) chart?.setCursor({ left: Math.max(0, chart.valToPos(selected, 'x')), top: 0 });
  });

  function moveCursor(event: KeyboardEvent) {
    const move = cursorKeys[event.key];
    if (!move || event.altKey || event.metaKey) return;
    event.preventDefault();
    const from = selected === undefined ? samples.length : samples.findIndex(([time]) => time >= selected);
    setSelected(samples[Math.max(0, Math.min(samples.length - 1, from + move))]?.[0]);
  }
  function hideCursor() {
    setSelected(undefined);
    plot.current?.setCursor({ left: -10, top: -10 });
  }
  function describe(sample?: Sample) {
    const values = sample ? valuesOf(sample, series, limit) : [];
    return values.flatMap((n, i) => (n === null ? [] : `${labels[i] ?? ''} ${units[unit].value(n)}`)).join(', ');
  }
  const current = samples.find(([time]) => time === selected);
  return (
    <>
      <div
        ref={box}
        class="chart"
        role="img"
        aria-label={`${label}. ${summary ?? `Latest: ${describe(samples.at(-1)) || 'no data'}`}`}
        aria-description="The arrow keys read its values."
        tabIndex={0}
        onKeyDown={moveCursor}
        onBlur={hideCursor}
      />
      <span class="visually-hidden" aria-live="polite">
        {current && plot.current && `${clock(current[0], stepOf(plot.current))}: ${describe(current) || 'no data'}`}
      </span>
    </>
  );
}
