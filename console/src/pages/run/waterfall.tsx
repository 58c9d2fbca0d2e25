import { useVirtualizer } from "@tanstack/react-virtual";
import {
  ArrowRightLeft,
  Bot,
  Box,
  Clock,
  type LucideIcon,
  RotateCw,
  Server,
  Sparkles,
  Workflow,
  Wrench,
} from "lucide-react";
import { type CSSProperties, type ReactNode, useMemo, useRef } from "react";
import type { TimelineSpan, TimelineStep } from "../../api/messages.ts";
import { formatDuration } from "../../format.ts";
import type { WaterfallRow } from "./nest-rows.ts";

interface Props {
  readonly rows: readonly WaterfallRow[];
  readonly selected: TimelineStep | TimelineSpan | undefined;
  readonly onSelect: (row: WaterfallRow) => void;
}

const icons: Readonly<Record<string, LucideIcon>> = {
  attempt: Server,
  handoff: ArrowRightLeft,
  agent: Bot,
  subgraph: Workflow,
  node: Box,
  try: RotateCw,
  model: Sparkles,
  tool: Wrench,
};
const rowHeight = 28;

export function timeRangeOf(rows: readonly WaterfallRow[]): { startMs: number; durationMs: number } {
  const startMs = rows.reduce((min, row) => Math.min(min, row.startMs), Infinity);
  return { startMs, durationMs: rows.reduce((max, row) => Math.max(max, row.endMs - startMs), 1) };
}

/** Renders only the visible rows, so a long run scrolls as smoothly as a short one. */
export function Waterfall({ rows, selected, onSelect }: Props): ReactNode {
  const scroller = useRef<HTMLDivElement>(null);
  const list = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => rowHeight,
    overscan: 20,
  });
  const range = useMemo(() => timeRangeOf(rows), [rows]);
  const percent = (ms: number) => `${(100 * Math.max(0, ms)) / range.durationMs}%`;
  return (
    <>
      <div className="waterfall-scale">
        <span>Step</span>
        <span className="duration">Duration</span>
        <div className="ticks">
          {[0.25, 0.5, 0.75, 1].map((share) => (
            <span key={share}>{formatDuration(share * range.durationMs)}</span>
          ))}
        </div>
      </div>
      <div className="waterfall" ref={scroller}>
        <div style={{ height: list.getTotalSize() }}>
          {list.getVirtualItems().map(({ index, key, start }) => {
            const { kind, label, note, tone, startMs, endMs, step, span, ns, depth = 0 } = rows[index]!;
            const Icon = icons[kind] ?? Clock;
            return (
              <button
                type="button"
                key={key}
                className={`waterfall-row ${tone}`}
                data-kind={kind}
                style={{ top: start, height: rowHeight, "--depth": depth } as CSSProperties}
                disabled={!step?.checkpointId && !ns && kind !== "model"}
                aria-current={selected !== undefined && (step === selected || span === selected)}
                onClick={() => onSelect(rows[index]!)}
              >
                <span className="waterfall-label" title={`${label} ${note ?? ""}`}>
                  <Icon />
                  {label} <small className="muted">{note}</small>
                </span>
                <span className="duration muted">{formatDuration(endMs - startMs)}</span>
                <span className="track">
                  <span
                    className="bar"
                    style={{ left: percent(startMs - range.startMs), width: percent(endMs - startMs) }}
                  />
                </span>
              </button>
            );
          })}
        </div>
      </div>
    </>
  );
}
