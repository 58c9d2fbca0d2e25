import { useVirtualizer } from "@tanstack/react-virtual";
import {
  ArrowRightLeft,
  Bot,
  Box,
  Clock,
  ListChecks,
  type LucideIcon,
  RotateCw,
  Server,
  Sparkles,
  Workflow,
  Wrench,
} from "lucide-react";
import { type CSSProperties, type ReactNode, useMemo, useRef } from "react";
import type { TimelineSpan, TimelineStep } from "../../../api/messages.ts";
import { formatDuration } from "../../../format.ts";
import type { WaterfallRow } from "../nest-rows.ts";
import { Bar, TimeAxis } from "../time-axis.tsx";
import { createTimeScale } from "../time-scale.ts";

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
  task: ListChecks,
  try: RotateCw,
  model: Sparkles,
  tool: Wrench,
};
const rowHeight = 28;

/** Renders only the visible rows, so a long run scrolls as smoothly as a short one. */
export function Waterfall({ rows, selected, onSelect }: Props): ReactNode {
  const scroller = useRef<HTMLDivElement>(null);
  const list = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => rowHeight,
    overscan: 20,
  });
  const scale = useMemo(() => createTimeScale(rows), [rows]);
  return (
    <TimeAxis scale={scale} columns={["Step"]}>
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
                disabled={!step?.checkpointId && !ns && kind !== "model" && kind !== "tool"}
                aria-current={selected !== undefined && (step === selected || span === selected)}
                onClick={() => onSelect(rows[index]!)}
              >
                <span className="waterfall-label" title={`${label} ${note ?? ""}`}>
                  <Icon />
                  {label} <small className="muted">{note}</small>
                </span>
                <span className="duration muted">{formatDuration(endMs - startMs)}</span>
                <span className="track">
                  <Bar scale={scale} startMs={startMs} endMs={endMs} />
                </span>
              </button>
            );
          })}
        </div>
      </div>
    </TimeAxis>
  );
}
