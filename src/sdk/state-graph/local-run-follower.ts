/**
 * Continues the paused runs that have no reader, for one graph object without a cluster. It looks only at threads that this object
 * was called on, and each run continues in the async context of the call that handed it over. The run of a caller who has died
 * gets an empty one.
 */

import { defaultLeaseMs } from "../../engine/local/local-runner.ts";
import { AgentmaticError } from "../../errors.ts";
import { type Ports, sleep, type Timers } from "../../ports.ts";
import { endedAsHeld } from "../../run/classify-run-end.ts";
import { withoutAmbientRun } from "../../run/residency/ambient-run.ts";
import type { RunRecord } from "../../run/run-record.ts";
import type { RunHandle, Runner } from "../../run/runner-interface.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import type { GraphRef, RunEnd } from "../../run/worker-protocol-types.ts";
import { HeldRunPoller } from "../../scheduler/held-runs/held-run-poller.ts";
import { endInterrupts } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { FollowOutcome, FollowPolicy } from "../../storage/waits/chain/follow-policy.ts";
import type { RunChain } from "../../storage/waits/chain/run-chain.ts";
import type { HeldRun } from "../../storage/waits/held/held-run-queue.ts";
import { pendingWaits, readWaitingHead } from "../../storage/waits/pending-waits.ts";
import type { WaitStatus } from "../../storage/waits/read-wait-status.ts";
import { buildJoiningWakeRequest } from "../../storage/waits/wake-run-request.ts";
import { outsideRequest } from "../../util/outside-request.ts";

export interface LocalRunFollowerOptions {
  readonly graph: GraphRef;
  readonly saver: Saver;
  readonly runner: Runner;
  readonly ports: Ports;
  readonly chain: RunChain;
  /** Whether a call of `invoke` or `stream` will follow the run, and hand it over if its caller leaves. */
  readonly hasReader: (runId: string) => boolean;
  /** Throws `ResidencyViolation` if this process may not handle the thread. */
  readonly checkThread: (threadId: string) => Promise<unknown>;
  /** Set if the runner also executes children, as that of a run without a store does. */
  readonly hostsChildren?: true;
}

/** How long a due run is left to a chat's response, which starts the wake run itself in order to receive its events. */
const yieldMs = 100;
/** How often a takeover checks whether the run's own caller has continued it. */
const takeoverCheckMs = 500;

export class LocalRunFollower {
  readonly heldRuns: HeldRunPoller;
  readonly #options: LocalRunFollowerOptions;
  readonly #backgroundTimers: Timers;
  /** The paused runs that this object has started and is following. */
  readonly #followed: Set<string> = new Set();
  /** The runs of other callers that this object is about to take over. */
  readonly #takeovers: Set<string> = new Set();
  /** The last lease seen on the run that blocks each thread's held runs. */
  readonly #leases: Map<string, { readonly lease: string; readonly sinceMs: number }> = new Map();
  #isClosed = false;

  constructor(options: LocalRunFollowerOptions) {
    this.#options = options;
    this.#backgroundTimers = { after: (ms, run) => options.ports.timers.after(ms, run, { keepAlive: false }) };
    this.heldRuns = new HeldRunPoller({
      ...options,
      onBlocked: (threadId, first) => this.#takeOverRunAhead(threadId, first),
      onCleared: (threadId) => this.#leases.delete(threadId),
    });
  }

  /** Follows the run through the waits at which it ends, unless it has a reader by then. That does not keep the process alive. */
  keepFollowing(threadId: string, { end }: Pick<RunHandle, "end">): void {
    const onEnded = (ended: RunEnd) => {
      this.heldRuns.pollNow(threadId);
      const isPaused = ended.status === "interrupted" && endInterrupts(ended).some(({ wait }) => wait);
      if (isPaused || endedAsHeld(ended)) void withoutAmbientRun(() => this.#follow(threadId, ended));
    };
    end.then(onEnded).catch(() => undefined);
  }

  /** Continues another caller's run if it is due and stays so for a whole lease, which means that its caller has died. */
  takeOverIfDue(runId: string): void {
    if (this.#takeovers.has(runId) || this.#isAttended(runId)) return;
    this.#takeovers.add(runId);
    outsideRequest(() => this.#takeOver(runId))
      .catch((thrown: unknown) => this.#warn(runId, AgentmaticError.from(thrown)))
      .finally(() => this.#takeovers.delete(runId));
  }

  /** Stops following. The waits stay in the store. */
  close(): void {
    this.#isClosed = true;
    for (const runId of this.#followed) this.#options.chain.notify(runId);
  }

  async #follow(threadId: string, end: RunEnd): Promise<void> {
    const { chain, hasReader } = this.#options;
    const { runId } = end;
    if (this.#isAttended(runId)) return;
    this.#followed.add(runId);
    const leaves = () => this.#isClosed || hasReader(runId);
    let hasTried = false;
    let mayBeEarly = !endedAsHeld(end);
    const act = async (outcome: FollowOutcome, hasWaited: boolean): Promise<"done" | "yield"> => {
      // A start that has failed may still have stored the wake run, which no other process would execute.
      if (leaves() || !(outcome.kind === "due" || (outcome.kind === "continued" && hasTried))) return "done";
      if (chain.isFollowed(runId) || (mayBeEarly && !hasWaited)) return "yield";
      hasTried = true;
      await this.#wake(outcome.run, outcome.status);
      return "done";
    };
    try {
      if (endedAsHeld(end)) await this.heldRuns.waitForTurn(threadId, runId);
      while ((await chain.follow(runId, { answers: "ignore", leaves, isBackground: true }, act)) === "yield") {
        await sleep(this.#backgroundTimers, yieldMs);
        mayBeEarly = false;
      }
    } catch (thrown) {
      this.#warn(runId, AgentmaticError.from(thrown));
    } finally {
      this.#followed.delete(runId);
    }
  }

  /** The lease keeps the process alive, so that a script which only sends a signal still continues its thread. */
  async #takeOver(runId: string): Promise<void> {
    const { chain, graph, ports } = this.#options;
    const policy: FollowPolicy = { answers: "ignore", leaves: () => true, isBackground: true };
    const untilMs = ports.clock.monotonicMs() + defaultLeaseMs;
    const act = async (outcome: FollowOutcome): Promise<"done" | "wait"> => {
      if (outcome.kind !== "due" || outcome.run.spec.graph.name !== graph.name || this.#isAttended(runId))
        return "done";
      if (ports.clock.monotonicMs() < untilMs || chain.isFollowed(runId)) return "wait";
      await this.#wake(outcome.run, outcome.status);
      return "done";
    };
    while ((await chain.follow(runId, policy, act)) === "wait") await sleep(ports.timers, takeoverCheckMs);
  }

  /** A held run would otherwise wait for ever behind one whose caller has died. */
  async #takeOverRunAhead(threadId: string, first: HeldRun): Promise<void> {
    const { saver } = this.#options;
    const active = await activeRun(saver, threadId);
    if (active) return this.#joinIfSilent(active);
    const waits = pendingWaits(await readWaitingHead(saver, threadId));
    for (const { owner } of waits) if (owner) this.takeOverIfDue(owner);
    this.takeOverIfDue(first.runId);
  }

  /** The runner decides whether the run's process has died. It polls far more often, so it is asked only about a silent run. */
  #joinIfSilent({ spec: { runId, threadId, graph }, state }: RunRecord): void {
    const { runner, ports } = this.#options;
    const [lease, nowMs] = [`${runId} ${state.attempt} ${state.lease}`, ports.clock.monotonicMs()];
    const seen = this.#leases.get(threadId);
    if (seen?.lease !== lease) return void this.#leases.set(threadId, { lease, sinceMs: nowMs });
    if (nowMs - seen.sinceMs < defaultLeaseMs / 2 || graph.name !== this.#options.graph.name) return;
    if (this.#takeovers.has(runId)) return;
    this.#takeovers.add(runId);
    outsideRequest(async () => await (await runner.join?.(runId, []))?.end)
      .catch((thrown: unknown) => this.#warn(runId, AgentmaticError.from(thrown)))
      .finally(() => {
        this.#takeovers.delete(runId);
        this.heldRuns.pollNow(threadId);
      });
  }

  #isAttended(runId: string): boolean {
    return this.#isClosed || this.#followed.has(runId) || this.#options.hasReader(runId);
  }

  async #wake(run: RunRecord, status: WaitStatus): Promise<void> {
    const { runner, graph, saver, hostsChildren } = this.#options;
    const { runId, threadId } = run.spec;
    // Such a run would halt here, so it is left to an app.
    if (!hostsChildren && (await waitsForChildren(saver, threadId))) return;
    const wakeRun = status.kind === "woken" ? status.wakeRun : undefined;
    const handle = await runner.start({ ...buildJoiningWakeRequest(run, wakeRun), graph });
    this.keepFollowing(threadId, handle);
    handle.end.then(
      // An answer that arrives at the same moment cancels the wake run, and does its work.
      (end) => end.error && end.status !== "cancelled" && this.#warn(runId, end.error),
      (thrown: unknown) => this.#warn(runId, AgentmaticError.from(thrown)),
    );
  }

  /** No caller is there to see the failure. */
  #warn(runId: string, { code }: { readonly code: string }): void {
    this.#options.ports.logger.log("warn", "A wake run did not succeed", { runId, code });
  }
}

/** Whether an app, or release 0.6, has left the thread waiting for children. */
export async function waitsForChildren(saver: Saver, threadId: string): Promise<boolean> {
  // The follower retries or reports a failing store.
  const head = await readWaitingHead(saver, threadId).catch(() => undefined);
  return pendingWaits(head).some(({ wait, owner }) => owner && wait.kind === "child");
}
