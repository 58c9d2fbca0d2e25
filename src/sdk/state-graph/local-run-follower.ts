/**
 * Continues the paused runs that have no reader, for one graph object without a cluster. It looks only at threads that this object
 * was called on, and each run continues in the async context of the call that handed it over. The run of a caller who has died
 * gets an empty one.
 */

import { defaultLeaseMs } from "../../engine/local/local-runner.ts";
import { AgentmaticError } from "../../errors.ts";
import { backgroundPorts, type Ports, sleep, type Timers } from "../../ports.ts";
import { isAnswerRejection } from "../../run/classify-run-end.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import { withoutAmbientRun } from "../../run/residency/ambient-run.ts";
import type { RunRecord } from "../../run/run-record.ts";
import type { RunHandle, Runner } from "../../run/runner-interface.ts";
import type { GraphRef, RunEnd } from "../../run/worker-protocol-types.ts";
import { endInterrupts } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { awaitWakeUp, isAwaitedByCaller, isDue, isPausedAt } from "../../storage/waits/await-wake-up.ts";
import { pendingWaits, readWaitingHead } from "../../storage/waits/pending-waits.ts";
import { readCurrentRun } from "../../storage/waits/thread-runs/read-current-run.ts";
import { outsideRequest } from "../../util/outside-request.ts";

export interface LocalRunFollowerOptions {
  readonly graph: GraphRef;
  readonly saver: Saver;
  readonly runner: Runner;
  readonly ports: Ports;
  /** Whether a call of `invoke` or `stream` will follow the run, and hand it over if its caller leaves. */
  readonly hasReader: (runId: string) => boolean;
  /** Throws `ResidencyViolation` if this process may not handle the thread. */
  readonly checkThread: (threadId: string) => Promise<unknown>;
  /** Set if the runner also executes children, as that of a run without a store does. */
  readonly hostsChildren?: true;
}

/** How long a due run is left to a chat's response, which wakes the run itself in order to receive its events. */
const yieldMs = 100;
/** How often a takeover checks whether the run's own caller has continued it, and the delay after a failure of the store. */
const recheckMs = 500;

export class LocalRunFollower {
  readonly #options: LocalRunFollowerOptions;
  readonly #backgroundTimers: Timers;
  /** By run ID, what stops the following of its latest pause. */
  readonly #followed: Map<string, AbortController> = new Map();
  /** The runs of other callers that this object is about to take over. */
  readonly #takeovers: Set<string> = new Set();
  #isClosed = false;

  constructor(options: LocalRunFollowerOptions) {
    this.#options = options;
    this.#backgroundTimers = backgroundPorts(options.ports).timers;
  }

  /** Follows the run through the waits at which it pauses, unless it has a reader by then. That does not keep the process alive. */
  keepFollowing(threadId: string, { end }: Pick<RunHandle, "end">): void {
    const onEnded = (ended: RunEnd) => {
      const hasWait = ended.status === "interrupted" && endInterrupts(ended).some(({ wait }) => wait);
      // A run that has refused an answer is back at its pause, which may have a deadline.
      if (hasWait || ended.dueMs !== undefined || isAnswerRejection(ended.error))
        void withoutAmbientRun(() => this.#follow(threadId, ended.runId, hasWait));
    };
    end.then(onEnded).catch(() => undefined);
  }

  /** Continues the thread's run if it is due and stays so for a whole lease, which means that its caller has died. */
  takeOverIfDue(threadId: string): void {
    outsideRequest(() => this.#takeOver(threadId)).catch((thrown: unknown) => {
      const { code } = AgentmaticError.from(thrown);
      this.#options.ports.logger.log("warn", "Failed to check whether a signal's run has a caller", { code });
    });
  }

  /** Stops following. The waits stay in the store. */
  close(): void {
    this.#isClosed = true;
    for (const following of this.#followed.values()) following.abort();
  }

  async #follow(threadId: string, runId: string, hasWait: boolean): Promise<void> {
    if (this.#isClosed || this.#options.hasReader(runId)) return;
    const following = new AbortController();
    this.#followed.get(runId)?.abort();
    this.#followed.set(runId, following);
    try {
      while (!following.signal.aborted && !(await this.#tryToFollow(threadId, runId, hasWait, following.signal)))
        await sleep(this.#backgroundTimers, recheckMs);
    } catch (thrown) {
      this.#warn(runId, AgentmaticError.from(thrown));
    } finally {
      if (this.#followed.get(runId) === following) this.#followed.delete(runId);
    }
  }

  /** Returns false after a transient failure. */
  async #tryToFollow(threadId: string, runId: string, hasWait: boolean, signal: AbortSignal): Promise<boolean> {
    const { saver, ports, hasReader } = this.#options;
    try {
      const paused = await saver.getRun(runId, { omitInput: true });
      if (!paused?.state.pause || !(hasWait || endsByItself(paused))) return true;
      // A chat's response may not have begun to wait yet.
      for (let yields = isDue(paused, ports); ; yields = true) {
        if (yields) await sleep(this.#backgroundTimers, yieldMs);
        const run = await awaitWakeUp(saver, paused, ports, { signal, keepAlive: false, untilDue: true });
        if (!run || !isPausedAt(run, paused.state.attempt) || signal.aborted || hasReader(runId)) return true;
        if (!isAwaitedByCaller(saver, runId)) break;
      }
      await this.#wake(threadId, runId);
      return true;
    } catch (thrown) {
      if (!isInfrastructureError(thrown)) throw thrown;
      return false;
    }
  }

  /** The lease keeps the process alive, so that a script which only sends a signal still continues its thread. */
  async #takeOver(threadId: string): Promise<void> {
    const { saver, graph, ports, hasReader } = this.#options;
    const due = await readCurrentRun(saver, threadId);
    if (!due || !isDue(due, ports) || due.spec.graph.name !== graph.name) return;
    const { runId } = due.spec;
    const isAttended = () => this.#isClosed || this.#followed.has(runId) || hasReader(runId);
    if (this.#takeovers.has(runId) || isAttended()) return;
    this.#takeovers.add(runId);
    try {
      const untilMs = ports.clock.monotonicMs() + defaultLeaseMs;
      while (ports.clock.monotonicMs() < untilMs || isAwaitedByCaller(saver, runId)) {
        await sleep(ports.timers, recheckMs);
        const run = await saver.getRun(runId, { omitInput: true }).catch((thrown: unknown) => {
          if (!isInfrastructureError(thrown)) throw thrown;
          return due;
        });
        if (!run || !isPausedAt(run, due.state.attempt) || isAttended()) return;
      }
      await this.#wake(threadId, runId);
    } catch (thrown) {
      this.#warn(runId, AgentmaticError.from(thrown));
    } finally {
      this.#takeovers.delete(runId);
    }
  }

  async #wake(threadId: string, runId: string): Promise<void> {
    const { runner, saver, hostsChildren, checkThread } = this.#options;
    await checkThread(threadId);
    // Such a run would halt here, so it is left to an app.
    if (!hostsChildren && (await waitsForChildren(saver, threadId))) return;
    const handle = await runner.join!(runId, []);
    this.keepFollowing(threadId, handle);
    handle.end.then(
      ({ status, error }) => error && (status === "failed" || status === "dead") && this.#warn(runId, error),
      (thrown: unknown) => this.#warn(runId, AgentmaticError.from(thrown)),
    );
  }

  /** No caller is there to see the failure. */
  #warn(runId: string, { code }: { readonly code: string }): void {
    this.#options.ports.logger.log("warn", "A run without a caller failed to continue after its wait", { runId, code });
  }
}

/** Whether a time or a signal can end the pause. Every pause also has the topic of resumes. */
function endsByItself({ state: { pause } }: RunRecord): boolean {
  return pause !== undefined && (pause.dueMs !== undefined || pause.topics.length > 1);
}

/** Whether an app, or release 0.6, has left the thread waiting for children. */
export async function waitsForChildren(saver: Saver, threadId: string): Promise<boolean> {
  // The follower retries or reports a failing store.
  const head = await readWaitingHead(saver, threadId).catch(() => undefined);
  return pendingWaits(head).some(({ wait, owner }) => owner && wait.kind === "child");
}
