import type { TicketCount } from "./nodes/ticket.ts";
import type { Report } from "./report.ts";

export interface SummaryFacts {
  readonly report: Report;
  readonly tickets: TicketCount;
  /** The store's kind: `sqlite`, `postgres`, `memory`. Never its URL, which may hold a password. */
  readonly store: string;
  readonly seconds: number;
  readonly kills: number;
  readonly freezes: number;
  readonly unfenced: boolean;
}

/** Returns true if the guarantee held: no lost runs, duplicate commits, reruns of finished tasks or missing writes. */
export function isClean({ lost, committedTwice, finishedTasksRerun, vanished }: Report): boolean {
  return lost + committedTwice + finishedTasksRerun + vanished === 0;
}

/** Says how the guarantee was broken. */
export function violationLine({ lost, committedTwice, finishedTasksRerun, vanished }: Report): string {
  return `The check failed: ${lost} runs lost, ${committedTwice} supersteps committed twice, ${finishedTasksRerun} finished tasks run again, ${vanished} committed writes lost`;
}

/** Formats an error with the errors behind it, which often have the real cause. */
export function describeError(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  const own = error.message || error.name;
  const causes: unknown[] = error instanceof AggregateError ? error.errors : error.cause ? [error.cause] : [];
  return [own, ...causes.map(describeError).filter((cause) => !own.includes(cause))].join("\nCaused by: ");
}

/** Formats the report for the terminal. */
export function summary({ report, tickets, kills, freezes, unfenced, seconds }: SummaryFacts): string {
  const { accuracy, measured } = report;
  const percent = accuracy === null ? "not measured" : `${(accuracy * 100).toFixed(1)}% on ${measured} held-out emails`;
  return [
    "",
    `${report.accepted} runs accepted, ${report.finished} finished, ${report.lost} lost, in ${seconds.toFixed(1)} s`,
    `  ${report.runsPerSecond} runs/s, ${report.stepsPerSecond} node executions/s`,
    `${kills} ${kills === 1 ? "worker" : "workers"} killed, ${freezes} frozen${unfenced ? ", with fencing DISABLED" : ""}`,
    `  ${report.killHandoffs} runs handed off after kills${within(report.killP99Ms)}`,
    `  ${report.freezeHandoffs} runs handed off after freezes${within(report.freezeP99Ms)}`,
    "Checked against execution logs kept outside the engine and store:",
    `  ${report.committedTwice} supersteps committed twice`,
    `  ${report.finishedTasksRerun} finished tasks run again`,
    `  ${report.vanished} committed writes lost`,
    `  ${report.repeatedInFlight} unfinished tasks retried, ${report.staleStarts} stale executions discarded (both expected after faults)`,
    `Ticket tool: ${tickets.calls} calls, ${tickets.keys} idempotency keys, ${tickets.effects} tickets created`,
    `Spam classifier accuracy: ${percent}`,
  ].join("\n");
}

/** Formats the last line of standard output: `RESULT ` and a JSON object whose leading fields have a stable order. */
export function resultLine({ report, tickets, store, seconds }: SummaryFacts): string {
  const { accepted, finished, lost, committedTwice, finishedTasksRerun, handoffs, handoffP50Ms, handoffP99Ms } = report;
  const { runsPerSecond, stepsPerSecond, accuracy, ...more } = report;
  const first = { accepted, finished, lost, committedTwice, finishedTasksRerun, handoffs, handoffP50Ms, handoffP99Ms };
  const rate = { runsPerSecond, stepsPerSecond, accuracy, store, seconds: Number(seconds.toFixed(1)) };
  const toolCalls = { ticketCalls: tickets.calls, tickets: tickets.keys, ticketEffects: tickets.effects };
  return `RESULT ${JSON.stringify({ ...first, ...rate, ...more, ...first, ...toolCalls })}`;
}

function within(ms: number | null): string {
  return ms === null ? "" : ` (p99 ${ms} ms)`;
}
