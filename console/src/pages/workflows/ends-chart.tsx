import type { ReactNode } from "react";
import type { EndsInterval } from "../../api/messages.ts";
import { formatTime, sumOf } from "../../format.ts";
import { href } from "../../router.ts";
import { countOf, measures, runsOf } from "./use-stats.ts";

/** The layers of a bar, from top to bottom. Failures are at the bottom, where their heights are easiest to compare. */
const layers = [measures.cancelled, measures.succeeded, measures.failed];

export function peakOf(ends: readonly EndsInterval[]): number {
  return Math.max(0, ...ends.map(totalOf));
}

/** A stacked bar for each interval, which links to the runs that ended in it. The keyboard skips the bars of a small chart. */
export function EndsChart({
  graph,
  ends,
  isSmall = false,
}: {
  graph: string;
  ends: readonly EndsInterval[];
  isSmall?: boolean;
}): ReactNode {
  const peak = peakOf(ends);
  return (
    <figure className={isSmall ? "ends small" : "ends"} aria-label={`Ends of ${graph} over time`}>
      {ends.map((interval, index) => {
        const shown = layers.filter((layer) => countOf(interval, layer) > 0);
        // biome-ignore-start lint/suspicious/noArrayIndexKey: the intervals move with the clock, and keep their positions.
        if (shown.length === 0) return <span key={index} />;
        const counts = shown.map((layer) => `${countOf(interval, layer).toLocaleString()} ${layer.statuses[0]}`);
        const label = `From ${formatTime(interval.sinceMs)}: ${counts.join(", ")}`;
        return (
          <a
            key={index}
            href={href("runs", runsOf(graph, interval))}
            title={label}
            aria-label={label}
            tabIndex={isSmall ? -1 : 0}
          >
            {shown.map((layer) => (
              <span
                key={layer.tone}
                className={layer.tone}
                style={{ height: `${(100 * countOf(interval, layer)) / peak}%` }}
              />
            ))}
          </a>
        );
        // biome-ignore-end lint/suspicious/noArrayIndexKey: see above.
      })}
    </figure>
  );
}

function totalOf(interval: EndsInterval): number {
  return sumOf(layers, (layer) => countOf(interval, layer));
}
