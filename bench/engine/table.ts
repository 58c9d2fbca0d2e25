import type { Figure } from "./rounds.ts";

const plain = "plain calls";
const peer = "LangGraph.js";

/** A Markdown table; ratios against plain calls, and against the peer in the same mode. */
export function table(figures: readonly Figure[], unit: string): string {
  const base = figures.find(({ name }) => name === plain);
  const rows = figures.map(({ name, median, min, max, samples }) => {
    const ofPlain = base && name !== plain ? ratio(median / base.median) : "";
    const theirs = figures.find((other) => other.name === name.replace(/^agentmatic/, peer) && other.name !== name);
    return [
      name,
      digits(median),
      `${digits(min)} to ${digits(max)}`,
      String(samples),
      ofPlain,
      theirs ? ratio(theirs.median / median) : "",
    ];
  });
  const head = ["", `${unit}, median`, "spread", "samples", "times plain", "LangGraph.js takes"];
  return markdown(head, rows);
}

/** What was aimed at, as a figure of the medians of this run; without a bound it is only shown. */
export interface Aim<Median> {
  readonly what: string;
  readonly least?: number;
  readonly most?: number;
  of(median: (name: string) => Median): number;
}

/**
 * A burst of runs takes little more than plain calls do. On a slow machine everything takes longer: so the same is said in
 * parts of what the peer takes there, which took `peerMs` more than plain calls on the machine for which the aim was set.
 */
export function beyondPlain(mostMs: number, peerMs: number): readonly Aim<number>[] {
  const beyond = (median: (name: string) => number, name: string) => median(name) - median(plain);
  return [
    { what: "ms beyond plain calls", most: mostMs, of: (median) => beyond(median, "agentmatic") },
    {
      what: `… in % of what LangGraph.js takes beyond them: as ${mostMs} of ${peerMs} ms`,
      most: round((100 * mostMs) / peerMs),
      of: (median) => (100 * beyond(median, "agentmatic")) / beyond(median, peer),
    },
  ];
}

function round(value: number): number {
  return Number(digits(value));
}

/** `intervals`: a further column, with a text for each aim. */
export function verdicts<Median>(
  aims: readonly Aim<Median>[],
  median: (name: string) => Median,
  intervals?: readonly string[],
): string {
  const rows = aims.map(({ what, least, most, of }) => {
    const value = of(median);
    if (least === undefined && most === undefined) return [what, "", digits(value), ""];
    const isReached = value >= (least ?? Number.NEGATIVE_INFINITY) && value <= (most ?? Number.POSITIVE_INFINITY);
    const aim = least === undefined ? `at most ${most}` : `at least ${least}`;
    return [what, aim, digits(value), isReached ? "reached" : "missed"];
  });
  const head = ["aim", "", "measured", ""];
  if (!intervals) return markdown(head, rows);
  return markdown(
    [...head, "95 % sure"],
    rows.map((row, index) => [...row, intervals[index]!]),
  );
}

export function markdown(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return [head, head.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`).join("\n");
}

function ratio(value: number): string {
  return `${digits(value)} ×`;
}

/** Three digits that count, and all of those before the point. */
export function digits(value: number): string {
  const size = Math.abs(value);
  return value.toFixed(size >= 100 ? 0 : size >= 10 ? 1 : 2);
}
