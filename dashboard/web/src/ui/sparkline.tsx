const [width, height, steps] = [180, 32, 60];

/** A small chart without axes, which is red above `limit`. The text beside it must give its figures. */
export function Sparkline({ values, limit }: { values: number[]; limit?: number }) {
  const size = Math.ceil(values.length / steps);
  const peaks = values.flatMap((_, i) => (i % size ? [] : Math.max(...values.slice(i, i + size))));
  const top = Math.max(limit ?? 0, ...peaks) || 1;
  const y = (value: number) => height - 1 - ((height - 2) * value) / top;
  const line = peaks.map((value, i) => `${(width * i) / Math.max(1, peaks.length - 1)},${y(value)}`).join(' ');
  const curve = (
    <>
      <polygon points={`0,${height} ${line} ${width},${height}`} />
      <polyline points={line} />
    </>
  );
  return (
    <svg class="sparkline" viewBox={`0 0 ${width} ${height}`} preserveAspectRatio="none" aria-hidden>
      {curve}
      {limit !== undefined && (
        <>
          {/* A nested svg clips what lies outside it. */}
          {top > limit && (
            <svg class="excess" height={y(limit)}>
              {curve}
            </svg>
          )}
          <line x2={width} y1={y(limit)} y2={y(limit)} />
        </>
      )}
    </svg>
  );
}
