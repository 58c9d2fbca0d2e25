/** The time axis above a timeline's rows, and the bars in them. Each skipped wait is a band through all rows. */
import type { CSSProperties, PropsWithChildren, ReactNode } from "react";
import { formatDuration, sumOf } from "../../format.ts";
import type { Interval, TimeScale } from "./time-scale.ts";

/** A narrower band has no room for the length of its wait. */
const minLabelledShare = 0.07;

export function TimeAxis({
  scale,
  columns,
  children,
}: PropsWithChildren<{ scale: TimeScale; columns: readonly string[] }>): ReactNode {
  const bands = scale.shortened.map(({ startMs, endMs }) => ({
    from: scale.positionOf(startMs),
    to: scale.positionOf(endMs),
    durationMs: endMs - startMs,
  }));
  const stops = bands.map(({ from, to }) => `transparent 0 ${percent(from)}, var(--skipped) 0 ${percent(to)}`);
  const style = { "--bands": `linear-gradient(to right, ${[...stops, "transparent 0 100%"].join()})` };
  // A tick's label ends at the tick, and must not run into a band's.
  const positions = [0.25, 0.5, 0.75, 1].filter((at) => !bands.some(({ from, to }) => at > from && at < to + 0.12));
  // After a long wait, several ticks round to the same label. Only the last of them is shown.
  const ticks = new Map(positions.map((at) => [formatDuration(scale.elapsedAt(at)), at]));
  return (
    <div style={style as CSSProperties}>
      <div className="waterfall-scale">
        {columns.map((column) => (
          <span key={column}>{column}</span>
        ))}
        <span className="duration">Duration</span>
        <div className="ticks">
          {[...ticks].map(([label, at]) => (
            <span key={at} className="tick" style={{ right: percent(1 - at) }}>
              {label}
            </span>
          ))}
          {bands.map(({ from, to, durationMs }) => (
            <span
              key={from}
              className="skip"
              style={{ left: percent(from), width: percent(to - from) }}
              title={`Skips ${formatDuration(durationMs)}`}
            >
              {to - from >= minLabelledShare && <span>{formatDuration(durationMs)}</span>}
            </span>
          ))}
        </div>
      </div>
      {children}
      {bands.length > 0 && (
        <small className="muted tree-note">
          <span className="skip" /> The time axis skips {formatDuration(sumOf(bands, ({ durationMs }) => durationMs))}{" "}
          of waiting.
        </small>
      )}
    </div>
  );
}

export function Bar({ scale, startMs, endMs, tone = "" }: Interval & { scale: TimeScale; tone?: string }): ReactNode {
  const left = Math.max(0, scale.positionOf(startMs));
  const width = Math.max(0, scale.positionOf(endMs) - left);
  const isShortened = scale.shortened.some((gap) => gap.startMs < endMs && gap.endMs > startMs);
  return (
    <span
      className={`bar ${tone} ${isShortened ? "shortened" : ""}`}
      title={isShortened ? "Not to scale" : undefined}
      style={{ left: percent(left), width: percent(width) }}
    />
  );
}

function percent(share: number): string {
  return `${100 * share}%`;
}
