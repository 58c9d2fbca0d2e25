/** Adds up the stored model calls of consecutive runs of a chain. See `src/storage/checkpoint/format/stored-timing-spans.ts`. */

import type { RunRecord } from "../../run/run-record.ts";
import { decodeValue } from "../checkpoint/codec/state-codec.ts";
import { seqBeforeSubgraphs } from "../checkpoint/commit-types.ts";
import { decodeBody } from "../checkpoint/format/checkpoint-body.ts";
import {
  type AttemptUsage,
  type StoredTimeline,
  timelineTailTaskId,
  type UsageWrite,
  usageTaskPrefix,
} from "../checkpoint/format/stored-timing-spans.ts";
import { CommitReader } from "../checkpoint/read/commit-reader.ts";
import type { Saver, StoredCommit } from "../checkpoint/saver.ts";

export type Usage = Omit<AttemptUsage, "attempt">;

/** Reads each commit once, although all runs of a workflow store their calls on one checkpoint. `runs` are in ticket order. */
export async function readUsage(saver: Saver, runs: readonly RunRecord[]): Promise<Usage> {
  const claimed = runs.filter(({ state }) => state.base !== undefined);
  const runIds = new Set(claimed.map(({ spec }) => spec.runId));
  const byTail = new Map(claimed.map((run) => [timelineTailTaskId(run.ticket), run]));
  const counter = new UsageCounter();
  for await (const { checkpoint, hollow, writes } of eachCommit(saver, claimed)) {
    const timeline = !hollow && runIds.has(checkpoint.runId) ? decodeBody(checkpoint).timeline : undefined;
    if (timeline) counter.addTimeline(checkpoint.runId, timeline);
    for (const { taskId, data } of writes) {
      const run = byTail.get(taskId);
      // A copied thread may have the tail of another run with this ticket, but not on the checkpoint where this one stopped.
      if (run?.state.outcome?.checkpointId === checkpoint.checkpointId)
        counter.addTimeline(run.spec.runId, decodeValue(data) as StoredTimeline);
      const usage = taskId.startsWith(usageTaskPrefix) ? (decodeValue(data) as UsageWrite) : undefined;
      if (usage && runIds.has(usage.runId)) counter.addAttempt(usage.runId, usage);
    }
  }
  return counter.total();
}

async function* eachCommit(saver: Saver, runs: readonly RunRecord[]): AsyncGenerator<StoredCommit, void> {
  const [first, last] = [runs[0], runs.at(-1)];
  if (!first || !last) return;
  let cursor = await findStartSeq(saver, first);
  for (let hasMore = true; hasMore; ) {
    const reader = new CommitReader(saver, first.spec.threadId, cursor);
    for await (const commit of reader.read()) {
      const { seq, hollow, checkpoint } = commit;
      const isLaterRun = !hollow && seq > last.state.claimSeq! && checkpoint.runId !== last.spec.runId;
      if (isLaterRun) return;
      yield commit;
    }
    [cursor, hasMore] = [reader.cursor, reader.isFull];
  }
}

/** A resumed run also writes to the checkpoint that it builds on, and to those of that step's subgraphs. */
async function findStartSeq(saver: Saver, { spec, state }: RunRecord): Promise<number> {
  if (spec.kind === "input" && state.attempt === 1) return state.claimSeq ?? 0;
  const base = state.base ? (await saver.get(spec.threadId, "", state.base))?.checkpoint : undefined;
  return base ? Math.max(0, seqBeforeSubgraphs(base) - 1) : 0;
}

class UsageCounter {
  readonly #byAttempt: Map<string, Usage> = new Map();
  /** The calls that releases before 0.6 stored, which have only spans. */
  readonly #spans: Usage[] = [];

  addTimeline(runId: string, { usage, spans }: StoredTimeline): void {
    if (usage) return void this.addAttempt(runId, usage);
    for (const [kind, , , , , inputTokens = 0, outputTokens = 0, details] of spans)
      if (kind === "model") this.#spans.push({ calls: 1, inputTokens, outputTokens, cost: details?.cost ?? 0 });
  }

  addAttempt(runId: string, usage: AttemptUsage): void {
    const key = `${usage.attempt} ${runId}`;
    if (usage.calls > (this.#byAttempt.get(key)?.calls ?? 0)) this.#byAttempt.set(key, usage);
  }

  total(): Usage {
    return sumUsage([...this.#byAttempt.values(), ...this.#spans]);
  }
}

export function sumUsage(parts: readonly Usage[]): Usage {
  const sum = (field: keyof Usage) => parts.reduce((total, part) => total + part[field], 0);
  return { calls: sum("calls"), inputTokens: sum("inputTokens"), outputTokens: sum("outputTokens"), cost: sum("cost") };
}
