import { AgentmaticError } from "../../../errors.ts";
import { endTimeOf, isTerminal } from "../../../run/run-record.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import { eachRun, maxRunsPerQuery } from "../../../run/store/run-store-interface.ts";
import { loadThreadRecord } from "../../../run/store/thread-record.ts";
import { defaultReleaseAfterMs, releaseIdleClaims } from "../../checkpoint/langgraph/abandoned-thread-claims.ts";
import {
  findThreadOfExpiredCompanion,
  refreshCompanions,
  touchThread,
} from "../../checkpoint/langgraph/companion-thread.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { readMessages } from "../../waits/messages/stored-messages.ts";
import { loadThreadRuns } from "../deletion/cleanup-eligibility.ts";
import { deleteThread, deleteUnusedThreadDocuments, finishThreadDeletions } from "../deletion/delete-thread.ts";
import { deleteOrphanedDocuments, findThreadsWithPendingWork } from "./expire-documents.ts";
import { PeriodicSweep, type SweepOptions } from "./periodic-sweep.ts";
import { fitRefreshInterval, withoutRefresh } from "./ttl-refreshing-saver.ts";

/** Options for `ThreadExpiry`. */
export interface ThreadExpiryOptions extends SweepOptions {
  /** Also delete threads that are paused at an interrupt, a tool approval or a breakpoint with no time limit. Default: false. */
  readonly expireInterrupted?: boolean | undefined;
}

/** One sweep deletes at most `batchSize * maxBatches` threads and leaves the rest to the next. */
const batchSize = 100;
const maxBatches = 100;

/**
 * Deletes threads that have not been used for `ttlMs`. A thread with an unfinished run or a schedule never expires, and by
 * default neither does one that waits for a human.
 *
 * @example
 * const expiry = new ThreadExpiry(saver, { ttlMs: 90 * 24 * 60 * 60 * 1000 });
 * expiry.start();
 */
export class ThreadExpiry extends PeriodicSweep {
  readonly #saver: Saver;
  readonly #expireInterrupted: boolean;

  /** @throws `InvalidArgument` if a duration is not positive. */
  constructor(saver: Saver, options: ThreadExpiryOptions) {
    super("threads", options);
    fitRefreshInterval(saver, this.ttlMs);
    this.#saver = withoutRefresh(saver);
    this.#expireInterrupted = options.expireInterrupted ?? false;
  }

  async sweep(): Promise<number> {
    const nowMs = this.ports.clock.wallMs();
    const beforeMs = nowMs - this.ttlMs;
    // The scans that protect threads never continue from a stored position, because an outdated result could delete a paused one.
    await releaseIdleClaims(this.#saver, Math.min(beforeMs, nowMs - defaultReleaseAfterMs));
    await refreshCompanions(this.#saver, beforeMs, nowMs);
    await this.#keepRecentlyAbortedThreads(beforeMs, nowMs);
    await this.#keepOtherGraphsThreads(beforeMs);
    const pendingThreads = await findThreadsWithPendingWork(this.#saver, nowMs);
    for (const threadId of pendingThreads) await touchThread(this.#saver, threadId, nowMs);
    await finishThreadDeletions(this.#saver, nowMs);
    let deleted = await this.#sweepPausedThreads(beforeMs, nowMs, pendingThreads);
    for (let batch = 0; batch < maxBatches; batch++) {
      const threadIds = await this.#saver.expire({ beforeMs, limit: batchSize });
      await Promise.all(threadIds.map((threadId) => deleteUnusedThreadDocuments(this.#saver, threadId, beforeMs)));
      await Promise.all(threadIds.map((id) => this.#expireOwnerOf(id, beforeMs)));
      deleted += threadIds.length;
      if (threadIds.length < batchSize) break;
    }
    return deleted + (await deleteOrphanedDocuments(this.#saver, { nowMs, beforeMs, pendingThreads }, this.progress));
  }

  async #expireOwnerOf(expiredId: string, beforeMs: number): Promise<void> {
    try {
      const threadId = await findThreadOfExpiredCompanion(this.#saver, expiredId, beforeMs);
      if (threadId !== undefined) await deleteThread(this.#saver, threadId, { ports: this.ports });
    } catch (thrown) {
      if (!isUnreadable(thrown) && !AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
    }
  }

  /**
   * A store counts admissions and checkpoints as use, and a run that fails or is cancelled ends with neither. An unfinished run may
   * end like that during this sweep.
   */
  async #keepRecentlyAbortedThreads(beforeMs: number, nowMs: number): Promise<void> {
    const statuses = ["queued", "running", "failed", "cancelled", "dead"] as const;
    for await (const { spec, state } of eachRun(this.#saver, { statuses, limit: maxRunsPerQuery, omitInput: true })) {
      const usedAtMs = isTerminal(state.status) ? (state.outcome?.atMs ?? spec.createdAtMs) : nowMs;
      if (spec.createdAtMs < beforeMs && usedAtMs >= beforeMs)
        await touchThread(this.#saver, spec.threadId, Math.ceil(usedAtMs));
    }
  }

  /** Moves their last use only to `beforeMs`, so that they survive this sweep and still expire by their own TTL. */
  async #keepOtherGraphsThreads(beforeMs: number): Promise<void> {
    if (![...this.otherGraphs.keys()].some((name) => this.extraMsOf(name, "threadTtlMs") > 0)) return;
    const kept = new Set<string>();
    for await (const { spec } of eachRun(this.#saver, { limit: maxRunsPerQuery, omitInput: true })) {
      const { threadId, createdAtMs } = spec;
      const ownBeforeMs = beforeMs - this.extraMsOf(spec.graph.name, "threadTtlMs");
      if (ownBeforeMs === beforeMs || createdAtMs >= beforeMs || kept.has(threadId)) continue;
      if (createdAtMs < ownBeforeMs && (await this.#lastCheckpointMs(threadId)) < ownBeforeMs) continue;
      kept.add(threadId);
      await touchThread(this.#saver, threadId, Math.ceil(beforeMs));
    }
  }

  /** An unreadable checkpoint counts as recent. */
  async #lastCheckpointMs(threadId: string): Promise<number> {
    try {
      return (await this.#saver.list({ threadId, limit: 1 }))[0]?.checkpoint.atMs ?? 0;
    } catch (thrown) {
      if (isUnreadable(thrown)) return Number.POSITIVE_INFINITY;
      throw thrown;
    }
  }

  /** The store does not expire a thread that a paused run holds, so this deletes those. Returns their number. */
  async #sweepPausedThreads(beforeMs: number, nowMs: number, pendingThreads: ReadonlySet<string>): Promise<number> {
    let deleted = 0;
    const query = { statuses: ["interrupted"], limit: maxRunsPerQuery, omitInput: true } as const;
    for await (const run of eachRun(this.#saver, query)) {
      const { threadId, graph, createdAtMs } = run.spec;
      if (createdAtMs >= beforeMs) continue;
      const other = this.otherGraphs.get(graph.name);
      const mayExpire = this.#expireInterrupted && (!other || other.expireInterrupted === true);
      if (!mayExpire || run.state.pause?.dueMs !== undefined) await touchThread(this.#saver, threadId, nowMs);
      else if (run.active && !pendingThreads.has(threadId))
        deleted += await this.#expireHeldThread(threadId, beforeMs - this.extraMsOf(graph.name, "threadTtlMs"));
    }
    return deleted;
  }

  async #expireHeldThread(threadId: string, beforeMs: number): Promise<number> {
    try {
      if ((await readLastUseMs(this.#saver, threadId)) >= beforeMs) return 0;
      await deleteThread(this.#saver, threadId, { ports: this.ports });
      return 1;
    } catch (thrown) {
      if (!isUnreadable(thrown) && !AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
      return 0;
    }
  }
}

async function readLastUseMs(saver: Saver, threadId: string): Promise<number> {
  const times = [
    ...(await loadThreadRuns(saver, threadId)).map(endTimeOf),
    ...(await readMessages(saver, threadId)).map(({ sentAtMs }) => sentAtMs),
    (await saver.get(threadId, ""))?.checkpoint.atMs ?? 0,
    (await loadThreadRecord(saver, threadId))?.updatedAtMs ?? 0,
  ];
  return times.reduce((latest, timeMs) => Math.max(latest, timeMs));
}
