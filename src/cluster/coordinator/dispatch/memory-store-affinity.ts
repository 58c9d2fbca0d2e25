/**
 * Supports development clusters in which each process has its own memory saver. The worker holds the thread, and the
 * coordinator holds a copy of the run record. A thread is pinned to its worker and is lost with it.
 */

import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { logNames, type RunSpec } from "../../../run/run-record.ts";
import type { RunSummary } from "../../../run/run-summary.ts";
import { isSameStore } from "../../../run/store/check-same-store.ts";
import type { InlineRun, RunEnd } from "../../../run/worker-protocol-types.ts";
import type { Saver, StoreIdentity } from "../../../storage/checkpoint/saver.ts";
import { createLruCache, type LruCache } from "../../../util/create-lru-cache.ts";
import type { WorkerView } from "../../placement/placement-input-types.ts";

/** The most thread-to-worker pins kept. The least recently used are evicted first. */
const maxPinnedThreads = 100_000;

export class MemoryStoreAffinity {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #workers: LruCache<string> = createLruCache(maxPinnedThreads);
  #store: StoreIdentity | undefined;

  constructor(saver: Saver, ports: Ports) {
    this.#saver = saver;
    this.#ports = ports;
  }

  start(store: StoreIdentity): void {
    this.#store = store;
  }

  /** Whether a dispatch may have to carry the run's input. A coordinator with a shared store rejects such workers. */
  get mayInline(): boolean {
    return !this.#saver.shared;
  }

  /** Whether the worker has a memory store that this coordinator cannot read. */
  hasPrivateStore({ info }: WorkerView): boolean {
    return !info.store.shared && !isSameStore(this.#store!, info.store);
  }

  workerOf(threadId: string): string | undefined {
    return this.#workers.get(threadId);
  }

  pinAndInline(spec: RunSpec, worker: WorkerView): InlineRun {
    const { kind, input, maxSteps, threadId, settings, fromCheckpointId, deadlineMs } = spec;
    this.#workers.set(threadId, worker.info.workerId);
    return {
      kind,
      input,
      maxSteps,
      ...(settings ? { settings } : {}),
      ...(fromCheckpointId === undefined ? {} : { fromCheckpointId }),
      ...(deadlineMs === undefined ? {} : { deadlineMs }),
    };
  }

  /** Applies the worker's result to the coordinator's copy of the run record. */
  async finish({ spec, state }: RunSummary, end: RunEnd): Promise<void> {
    if (end.status === "queued" || end.status === "running" || end.status === "dead") return;
    const { runId, threadId } = spec;
    const nonce = this.#ports.ids.next();
    try {
      const { fence, head } = await this.#saver.claim({ runId, threadId, attempt: state.attempt, owner: "", nonce });
      const outcome = { checkpointId: null, ...(end.error ? { error: end.error } : {}) };
      await this.#saver.commit([
        {
          fence,
          expectedHead: head.commitId,
          commitId: this.#ports.ids.next(),
          seq: head.seq + 1,
          finish: { runId, status: end.status, outcome },
        },
      ]);
    } catch (thrown) {
      const { code } = AgentmaticError.from(thrown);
      this.#ports.logger.log("warn", "Failed to record a run's result in the coordinator's memory store", {
        ...logNames(spec),
        code,
      });
    }
  }
}
