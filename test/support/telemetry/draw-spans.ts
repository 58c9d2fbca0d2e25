/** Draws a trace as an SVG waterfall, with one row per span and one colour per process. */
import { escapeXml } from "../../../src/engine/picture/label-text.ts";
import { workerServiceName } from "../../../src/run/telemetry/metrics/metric-definitions.ts";
import type { CollectedSpan } from "./otlp-collector.ts";

const lineHeight = 24;
const textWidth = 330;
const barsWidth = 430;
const margin = 14;
const colours = ["#8250df", "#0969da", "#1a7f37", "#bc4c00"];
const style = `text{font:12px ui-monospace,SFMono-Regular,Menlo,Consolas,'DejaVu Sans Mono',monospace;fill:#1f2328}
.ground{fill:#fff}.branch{fill:none;stroke:#8c959f}.ms{font-size:10.5px;fill:#57606a}
@media(prefers-color-scheme:dark){text{fill:#e6edf3}.ground{fill:#0d1117}.branch{stroke:#6e7781}.ms{fill:#a5adb7}}`;

interface Row {
  readonly span: CollectedSpan;
  readonly depth: number;
  /** The parent's row index, or undefined for a root span. */
  readonly parent: number | undefined;
}

export function drawSpans(spans: readonly CollectedSpan[], title: string): string {
  const rows: Row[] = [];
  const ids = new Set(spans.map(({ spanId }) => spanId));
  const add = (siblings: readonly CollectedSpan[], depth: number, parent?: number) => {
    for (const span of siblings.toSorted((a, b) => a.startMs - b.startMs)) {
      const at = rows.push({ span, depth, parent }) - 1;
      add(
        spans.filter(({ parentSpanId }) => parentSpanId === span.spanId),
        depth + 1,
        at,
      );
    }
  };
  add(
    spans.filter(({ parentSpanId }) => !ids.has(parentSpanId)),
    0,
  );
  const fromMs = Math.min(...spans.map(({ startMs }) => startMs));
  const scale = barsWidth / (Math.max(...spans.map(({ endMs }) => endMs)) - fromMs);
  const processes = [...new Set(rows.map(({ span }) => processNameOf(span)))];
  const colourOf = (processName: string) => colours[processes.indexOf(processName) % colours.length];
  const width = textWidth + barsWidth + 2 * margin;
  const height = (rows.length + 1) * lineHeight + 2 * margin;
  const y = (row: number) => margin + (row + 1.5) * lineHeight;
  const drawn = rows.flatMap(({ span, depth, parent }, row) => {
    const x = margin + depth * 16;
    const left = margin + textWidth + (span.startMs - fromMs) * scale;
    const barWidth = Math.max(2, (span.endMs - span.startMs) * scale);
    const duration = `${(span.endMs - span.startMs).toFixed(1)} ms`;
    const isRight = left + barWidth > margin + textWidth + barsWidth - 60;
    const labelPosition = isRight ? `x="${round(left - 5)}" text-anchor="end"` : `x="${round(left + barWidth + 5)}"`;
    return [
      ...(parent === undefined ? [] : [`<path class="branch" d="M${x - 10} ${y(parent) + 7}V${y(row)}h7"/>`]),
      `<text x="${x}" y="${y(row) + 4}">${escapeXml(labelOf(span))}</text>`,
      `<rect x="${round(left)}" y="${y(row) - 7}" width="${round(barWidth)}" height="14" rx="2" fill="${colourOf(processNameOf(span))}"/>`,
      `<text class="ms" ${labelPosition} y="${y(row) + 4}">${duration}</text>`,
    ];
  });
  const legend = processes.map((processName, index) => {
    const x = margin + textWidth + index * 135;
    return `<rect x="${x}" y="${margin}" width="12" height="12" rx="2" fill="${colourOf(processName)}"/><text x="${x + 17}" y="${margin + 10}">${escapeXml(processName)}</text>`;
  });
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" role="img" viewBox="0 0 ${width} ${height}" width="${width}" height="${height}">`,
    `<title>${escapeXml(title)}</title>`,
    `<style>${style}</style>`,
    `<rect class="ground" width="${width}" height="${height}" rx="8"/>`,
    ...legend,
    ...drawn,
    "</svg>\n",
  ].join("\n");
}

function labelOf({ name, attributes }: CollectedSpan): string {
  const { "agentmatic.node": node, "agentmatic.attempt": attempt } = attributes;
  const suffix = node ?? (attempt === undefined ? undefined : `attempt ${attempt}`);
  return `${name.replace("agentmatic.", "")}${suffix === undefined ? "" : ` ${suffix}`}`;
}

function processNameOf({ resource }: CollectedSpan): string {
  return resource["service.name"] === workerServiceName ? String(resource["service.instance.id"]) : "coordinator";
}

function round(value: number): number {
  return Math.round(value * 10) / 10;
}
