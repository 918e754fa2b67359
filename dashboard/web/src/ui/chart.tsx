import { useLayoutEffect, useRef } from 'preact/hooks';
import uPlot from 'uplot';
import { compact, count } from '../lib/format';
import { useStore } from '../lib/store';
import { theme } from '../lib/theme';

const height = 200;
const [violet, green, amber, red] = ['#7565f0', '#14a88a', '#e0922b', '#dc3d4b'];
const colors = [violet, green, amber];

/** Refusals and failures are red in every chart, and completions green. */
const fixedColors: Partial<Record<string, string>> = { Refused: red, Failed: red, Completed: green, Delivered: amber };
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
  series: string[];
  samples: Sample[];
  bars?: boolean;
  minutes?: number;
}

type Look = Pick<ChartProps, 'bars' | 'minutes'> & { width: number; dark: boolean };

function options(labels: string[], { width, dark, bars, minutes }: Look): uPlot.Options {
  const axis = { stroke: dark ? '#9da1b4' : '#5e6173', font: '11px Inter, sans-serif', ticks: { show: false } };
  return {
    width,
    height,
    cursor: { y: false, drag: { x: false } },
    legend: { markers: { width: 2, fill: (_, i) => colorOf(labels, i - 1) } },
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
        size: 44,
        grid: { stroke: dark ? '#292c38' : '#ececf2', width: 1 },
        values: (_, ticks) => ticks.map(compact),
      },
    ],
    series: [
      { value: (plot, t: number | null) => (t === null ? '' : clock(t, stepOf(plot))) },
      ...labels.map((label, i): uPlot.Series => ({
        label,
        width: 2,
        stroke: colorOf(labels, i),
        fill: i === 0 ? '#7565f01f' : undefined,
        points: { show: (plot) => plot.data[0].length < 3 },
        value: (_, n: number | null) => (n === null ? '' : count(n)),
        ...(bars && barSeries(colorOf(labels, i), i)),
      })),
    ],
  };
}

/** A time in Unix seconds and a value per series. A missing value is drawn as a gap. */
export type Sample = [time: number, ...values: number[]];

/**
 * `series` must keep its identity between renders. `bars` suits totals per period; lines suit rates and levels. With `minutes`,
 * the axis spans that long up to now, whatever the samples cover.
 */
export function Chart({ label, series, samples, bars, minutes }: ChartProps) {
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>();
  const dark = useStore(theme) === 'dark';
  useLayoutEffect(() => {
    const element = box.current;
    if (!element) return;
    const look = { width: element.clientWidth, dark, bars, minutes };
    const chart = (plot.current = new uPlot(options(series, look), [[]], element));
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [series, dark, bars, minutes]);
  useLayoutEffect(() => {
    plot.current?.setData([samples.map((s) => s[0]), ...series.map((_, i) => samples.map((s) => s[i + 1] ?? null))]);
  });
  const latest = samples
    .at(-1)
    ?.slice(1)
    .map((value, i) => `${series[i] ?? ''} ${count(value)}`);
  return <div ref={box} class="chart" role="img" aria-label={`${label}. Latest: ${latest?.join(', ') || 'no data'}`} />;
}
