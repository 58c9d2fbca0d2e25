import type { CompiledGraph, Saver } from "agentmatic";
import { decodeValue } from "agentmatic/storage";
import type { TriageChannels, TriageState } from "./graph.ts";
import type { Outcome } from "./report.ts";

/** The number of threads to read concurrently. */
const READERS = 8;

/** Generates run and thread IDs with a per-job prefix, because the store may also hold earlier jobs. */
export class Ids {
  readonly #prefix: string;

  constructor(jobId: string) {
    this.#prefix = `mail-${jobId}-`;
  }

  run(index: number): string {
    return `${this.#prefix}${index}`;
  }

  thread(index: number): string {
    return `${this.#prefix}thread-${index}`;
  }

  owns(runId: string): boolean {
    return runId.startsWith(this.#prefix);
  }
}

/** Reads each run's outcome from the store, instead of trusting what the workers reported. */
export async function readOutcomes(
  graph: CompiledGraph<TriageChannels>,
  saver: Saver,
  mails: readonly number[],
  ids: Ids,
): Promise<Map<string, Outcome>> {
  const outcomes = new Map<string, Outcome>();
  const rest = mails.values();
  const reader = async () => {
    for (const index of rest) outcomes.set(ids.run(index), await readOutcome(graph, saver, index, ids));
  };
  await Promise.all(Array.from({ length: READERS }, reader));
  return outcomes;
}

async function readOutcome(
  graph: CompiledGraph<TriageChannels>,
  saver: Saver,
  index: number,
  ids: Ids,
): Promise<Outcome> {
  const record = await saver.getRun(ids.run(index));
  const state = await graph.getState({ threadId: ids.thread(index) });
  return outcome(record?.state.status ?? null, state?.values);
}

/** Builds an outcome from a worker's response, which is the only source with a memory store. */
export function endOutcome(status: string, values: Uint8Array | undefined): Outcome {
  return outcome(status, values === undefined ? undefined : (decodeValue(values) as TriageState));
}

function outcome(status: string | null, values: Partial<TriageState> | undefined): Outcome {
  return { status, trail: values?.trail ?? [], label: values?.verdict?.label ?? null };
}
