/** Summarizes the journal as a table and as JSON. */
import type { Entry } from "./journal.ts";

export interface Row {
  readonly call: string;
  /** The processes that started the call. */
  readonly started: readonly number[];
  readonly finished: readonly number[];
  /** The call's idempotency keys. Retries reuse the key, so there should be exactly one. */
  readonly keys: readonly string[];
}

export interface Report {
  readonly table: string;
  readonly result: {
    readonly calls: readonly Row[];
    readonly modelCalls: number;
    readonly asked: readonly unknown[];
    readonly answer: string;
  };
  readonly ok: boolean;
}

export function report(
  entries: readonly Entry[],
  modelCalls: number,
  asked: readonly unknown[],
  answer: string,
): Report {
  const calls = rowsOf(entries);
  // Each tool call must finish once under a single key, and the model must be called once per turn.
  const once = calls.every(({ finished, keys }) => finished.length === 1 && keys.length === 1);
  const ok = once && calls.length === 3 && modelCalls === 4 && asked.length === 2 && answer !== "";
  return { table: tableOf(calls), result: { calls, modelCalls, asked, answer }, ok };
}

function rowsOf(entries: readonly Entry[]): readonly Row[] {
  const names = [...new Set(entries.map(nameOf))];
  return names.map((call) => {
    const callEntries = entries.filter((entry) => nameOf(entry) === call);
    const processesThat = (event: Entry["event"]) =>
      callEntries.filter((entry) => entry.event === event).map((entry) => entry.process);
    return {
      call,
      started: processesThat("started"),
      finished: processesThat("finished"),
      keys: [...new Set(callEntries.map(({ key }) => key))],
    };
  });
}

function nameOf({ tool, about }: Entry): string {
  return `${tool}(${about})`;
}

function tableOf(rows: readonly Row[]): string {
  const lines = [
    ["tool call", "started in process", "finished in process", "idempotency key"],
    ...rows.map(({ call, started, finished, keys }) => [
      call,
      started.join(", "),
      finished.join(", "),
      keys.join(" and "),
    ]),
  ];
  const widths = [0, 1, 2, 3].map((column) => Math.max(...lines.map((cells) => cells[column]!.length)));
  return `${lines
    .map((cells) =>
      cells
        .map((cell, column) => cell.padEnd(widths[column]!))
        .join("  ")
        .trimEnd(),
    )
    .join("\n")}\n`;
}
