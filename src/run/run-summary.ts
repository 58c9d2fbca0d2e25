/** A run without its input and settings, which may take megabytes. Whatever outlasts a run's wait in the queue holds this. */
import type { RunRecord, RunSpec } from "./run-record.ts";

export type SpecSummary = Omit<RunSpec, "input" | "inputHash" | "settings" | "terms">;

export interface RunSummary extends Omit<RunRecord, "spec"> {
  readonly spec: SpecSummary;
}

export function summarizeRun(record: RunRecord): RunSummary {
  const { input: _input, inputHash: _inputHash, settings: _settings, terms: _terms, ...spec } = record.spec;
  // These IDs are usually equal, but a record that was read from the store has a separate string for each.
  if (spec.threadId === spec.runId) spec.threadId = spec.runId;
  if (spec.correlationId === spec.runId) spec.correlationId = spec.runId;
  return { spec, state: record.state, ticket: record.ticket, active: record.active, headSeq: record.headSeq };
}

/** Returns the size of a run's input and settings. */
export function payloadBytesOf({ input, settings }: RunSpec): number {
  return input.length + (settings?.length ?? 0);
}
