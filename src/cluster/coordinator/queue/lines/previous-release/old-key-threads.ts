/**
 * Release 0.7 executed all runs of a key on one thread. Those runs finish there, and the line's holder waits for them. While a 0.7
 * process may still submit runs, the holder occupies that thread with a placeholder run, so that they queue behind it.
 */

import { AgentmaticError } from "../../../../../errors.ts";
import type { Ports } from "../../../../../ports.ts";
import { submittedRunId } from "../../../../../run/chain-links.ts";
import { isHaltedRun } from "../../../../../run/errors/halting-refusals.ts";
import { importGraph, isPlaceholderRun } from "../../../../../run/lifecycle/claim-only-runs.ts";
import { end } from "../../../../../run/lifecycle/state-transitions.ts";
import { buildRunSpec } from "../../../../../run/request/build-run-spec.ts";
import { keyLineId } from "../../../../../run/run-places.ts";
import { isEnding, isTerminal, type RunRecord } from "../../../../../run/run-record.ts";
import { activeRun, liveRuns } from "../../../../../run/store/run-store-interface.ts";
import { updateRunRecord } from "../../../../../run/store/update-run-record.ts";
import { encodeValue } from "../../../../../storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../../../../storage/checkpoint/saver.ts";
import { readRunStanding, standingReader } from "../../../../../storage/waits/chain/run-standing.ts";
import { HeldRunQueue } from "../../../../../storage/waits/held/held-run-queue.ts";
import { readHolders } from "../../../../../storage/waits/lines/line-documents.ts";

/** `failed` is free too, but the thread's last run can be retried. `occupied` means that the line's holder has its placeholder. */
type ThreadUse = "free" | "failed" | "occupied" | "busy";

export class OldKeyThreads {
  readonly #saver: Saver;
  readonly #ports: Ports;

  constructor(saver: Saver, ports: Ports) {
    this.#saver = saver;
    this.#ports = ports;
  }

  /** Resolves with whether the holder may execute. */
  async take(threadId: string, holder: string, isMixed: boolean): Promise<boolean> {
    const use = await this.readUse(threadId, holder);
    if (use === "busy") return false;
    if (use === "occupied" || (use === "free" && !isMixed)) return true;
    const fields = { threadId, graph: importGraph, kind: "update", input: encodeValue(null) } as const;
    const spec = buildRunSpec({ ...fields, context: { correlationId: holder } }, this.#ports);
    await this.#saver.admit({ spec, coordinator: null, whenBusy: "reject" }).catch((thrown: unknown) => {
      if (!AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
    });
    // A run may have started and paused since the first read.
    return (await this.readUse(threadId, holder)) === "occupied";
  }

  async release(threadId: string, holder: string): Promise<void> {
    const active = await activeRun(this.#saver, threadId);
    if (active && isPlaceholderRun(active.spec) && active.spec.correlationId === holder) await this.#end(active);
  }

  /** Returns the thread's state. It also ends a placeholder that has outlived its holder, or that keeps a paused run from waking. */
  async readUse(threadId: string, holder: string): Promise<ThreadUse> {
    const active = await activeRun(this.#saver, threadId);
    if (active && !isPlaceholderRun(active.spec)) return "busy";
    if (active && !(await readHolders(this.#saver, keyLineId(threadId))).includes(active.spec.correlationId)) {
      await this.#end(active);
      return await this.readUse(threadId, holder);
    }
    const head = await this.#saver.head(threadId);
    const { waiting, hasFailed } = await this.#readWaiting(threadId, head?.runId);
    // Without a placeholder, a held run may have started and paused during those reads.
    const hasChanged = !active && head?.runId && (await this.#saver.head(threadId))?.seq !== head.seq;
    if (waiting.length > 0 && active) await this.#end(active);
    if (waiting.length > 0 || hasChanged) return "busy";
    if (active) return active.spec.correlationId === holder ? "occupied" : "busy";
    return hasFailed ? "failed" : "free";
  }

  /** Returns the first records of the thread's unfinished runs, in the order in which they execute. */
  async listUnfinished(threadId: string): Promise<RunRecord[]> {
    const { waiting: ids } = await this.#readWaiting(threadId, (await this.#saver.head(threadId))?.runId);
    for await (const { spec } of liveRuns(this.#saver, threadId, { omitInput: true }))
      if (!isPlaceholderRun(spec)) ids.push(spec.runId);
    const read = (runId: string) => this.#saver.getRun(runId, { omitInput: true });
    const records = (await Promise.all(ids.map(read))).flatMap((record) => (record ? submittedRunId(record.spec) : []));
    return (await Promise.all([...new Set(records)].map(read))).filter((record) => record !== undefined);
  }

  /** Finds the runs that are unfinished although their records have ended: the one that wrote the thread's state, and held ones. */
  async #readWaiting(threadId: string, writerId: string | null | undefined) {
    if (!writerId) return { waiting: [], hasFailed: false };
    const reader = standingReader(this.#saver);
    const writer = await reader.getRun(writerId);
    // `readRunStanding` is skipped after a success, because its cost grows with the thread's history.
    const standing = writer && writer.state.status !== "succeeded" ? await readRunStanding(reader, writer) : undefined;
    const isPaused = standing && (!isEnding(standing.status) || isHaltedRun(standing.latest));
    const held = await new HeldRunQueue(this.#saver, threadId, this.#ports.ids).list();
    return {
      waiting: [...(isPaused ? [writerId] : []), ...held.map(({ runId }) => runId)],
      hasFailed: standing?.status === "failed" || standing?.status === "dead",
    };
  }

  async #end({ spec }: RunRecord): Promise<void> {
    await updateRunRecord(this.#saver, spec.runId, (record) =>
      isTerminal(record.state.status) ? undefined : end(record, "cancelled", { checkpointId: null, skipped: true }),
    );
  }
}
