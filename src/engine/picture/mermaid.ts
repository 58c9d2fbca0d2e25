/** Renders a graph as a Mermaid flowchart, which GitHub, GitLab and Notion can display. */
import type { Plan } from "../graph/execution-plan.ts";
import { describeChart, shapesOf } from "./accessible-description.ts";
import type { Chart, Shape } from "./graph-to-chart.ts";
import { sanitize, shorten } from "./label-text.ts";
import type { Mark } from "./node-status-marks.ts";
import { type PictureOptions, readOptions } from "./options.ts";
import { markPalettes, type Palette } from "./stylesheet.ts";

const maxNameColumns = 60;
const maxTitleColumns = 80;

/** Options for Mermaid output. */
export interface MermaidOptions extends PictureOptions {
  /** Whether to colour the nodes highlighted by `state`. Defaults to true. */
  withStyles?: boolean;
}

/** Renders deterministically. See `drawMermaid` for limits and errors. */
export function toMermaid(plan: Plan, options: MermaidOptions = {}): string {
  const { chart, direction, title } = readOptions(plan, options);
  const ids = assignIds(chart);
  const lines = [
    ...(title === undefined ? [] : ["---", `title: ${titleOf(title)}`, "---"]),
    `flowchart ${direction}`,
    `  accDescr: ${descriptionOf(chart)}`,
  ];
  drawChart(chart, { ids, direction, indent: "  " }, lines);
  if (options.withStyles !== false) lines.push(...stylesOf(chart, ids));
  return `${lines.join("\n")}\n`;
}

interface Drawing {
  readonly ids: ReadonlyMap<Shape, string>;
  readonly direction: string;
  readonly indent: string;
}

function drawChart(chart: Chart, drawing: Drawing, out: string[]): void {
  const { ids, direction, indent } = drawing;
  for (const shape of chart.shapes) {
    const id = ids.get(shape)!;
    if (!shape.inner) {
      out.push(`${indent}${id}${boxOf(shape)}`);
      continue;
    }
    out.push(`${indent}subgraph ${id} ["${labelOf(shape)}"]`, `${indent}  direction ${direction}`);
    drawChart(shape.inner, { ...drawing, indent: `${indent}  ` }, out);
    out.push(`${indent}end`);
  }
  for (const { from, to, isDashed, label } of chart.lines) {
    const arrow = isDashed ? "-.->" : chart.shapes[to]!.kind === "join" ? "---" : "-->";
    // Mermaid's grammar has no empty label.
    const text = label ? `|"${escapeLabel(shorten(label, maxNameColumns))}"|` : "";
    out.push(`${indent}${ids.get(chart.shapes[from]!)} ${arrow}${text} ${ids.get(chart.shapes[to]!)}`);
  }
}

function boxOf(shape: Shape): string {
  const label = `"${labelOf(shape)}"`;
  if (shape.kind === "join") return '(("all"))';
  // Omit the underscores of `__start__` and `__end__`, which Markdown would render as bold.
  if (shape.kind === "start" || shape.kind === "end") return `(["${shape.kind}"])`;
  if (shape.kind === "anywhere") return `([${label}])`;
  return shape.isGraph ? `[[${label}]]` : `(${label})`;
}

function labelOf({ name, notes }: Shape): string {
  const note = notes.length > 0 ? `<br/><small>${escapeLabel(notes.join(" · "))}</small>` : "";
  return escapeLabel(shorten(name, maxNameColumns)) + note;
}

/**
 * Escapes characters that are special in Mermaid, Markdown or HTML. Harmless ones, such as `_` inside a word, are kept
 * for readability.
 */
function escapeLabel(text: string): string {
  return text
    .replace(/[^\p{L}\p{N}\p{M}\p{Extended_Pictographic}\p{Regional_Indicator} ,.·…_+-]/gu, entity)
    .replace(/(?<![\p{L}\p{N}])_|_(?![\p{L}\p{N}])/gu, entity)
    .replace(/^[-+]|(?<=^\d+)\./u, entity);
}

function entity(char: string): string {
  // The zero-width joiner is harmless and is needed in emoji sequences.
  if (char === "\u200d") return char;
  return `#${char.codePointAt(0)};`;
}

/** Derives a readable Mermaid ID from each name, adding a numeric suffix on collision. */
function assignIds(chart: Chart): Map<Shape, string> {
  const ids = new Map<Shape, string>();
  const taken = new Set<string>();
  // Remembering the last suffix per base name avoids quadratic time when many names collide.
  const counts = new Map<string, number>();
  for (const shape of shapesOf(chart)) {
    const base = toBaseId(shape);
    let id = base;
    while (taken.has(id)) {
      const count = (counts.get(base) ?? 1) + 1;
      counts.set(base, count);
      id = `${base}_${count}`;
    }
    taken.add(id);
    ids.set(shape, id);
  }
  return ids;
}

/** Mermaid keywords, which an ID must not start with. */
const keyword =
  /^(?:end|graph|flowchart|subgraph|style|linkStyle|classDef|class|click|call|href|default|direction|accTitle|accDescr|interpolate|_self|_parent|_top|_blank|TB|TD|BT|RL|LR)/i;

function toBaseId({ id }: Shape): string {
  const plain = sanitize(id.slice(0, maxNameColumns)).replace(/[^A-Za-z0-9_]+/g, "_");
  if (plain === "__start__" || plain === "__end__") return plain;
  return /^[A-Za-z_]/.test(plain) && /[A-Za-z]/.test(plain) && !keyword.test(plain) ? plain : `n_${plain}`;
}

function stylesOf(chart: Chart, ids: ReadonlyMap<Shape, string>): string[] {
  const shapes = shapesOf(chart);
  return (Object.entries(markPalettes) as [Mark, Palette][]).flatMap(([mark, { stroke, fill, text }]) => {
    const markedIds = shapes.filter((shape) => shape.mark === mark).map((shape) => ids.get(shape)!);
    if (markedIds.length === 0) return [];
    const style = `fill:${fill},stroke:${stroke},stroke-width:3px,color:${text}`;
    return [`  classDef ${mark} ${style}`, ...markedIds.map((id) => `  class ${id} ${mark}`)];
  });
}

/** Quotes the title for YAML front matter. A JSON string is valid YAML. */
function titleOf(title: string): string {
  return JSON.stringify(shorten(title, maxTitleColumns));
}

/** Builds the accessible description, without characters that start a Mermaid comment or directive. */
function descriptionOf(chart: Chart): string {
  return describeChart(chart, { edges: false }).replace(/[#;%{}]/g, "_");
}
