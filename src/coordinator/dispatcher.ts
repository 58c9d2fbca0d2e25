/**
 * Places accepted runs on workers, follows them and hands them off.
 *
 * What comes next for a run is always read from its record and written back by compare-and-set, so that it does not
 * matter who decides, how often, or after what pause. This file is long because every way in which an attempt can end
 * leads to that one decision (`#decide`), and the two halves of it are easier to compare side by side.
 */

import { storedEnd } from "../checkpoint/ended.ts";
import type { Saver, StoreIdentity } from "../checkpoint/saver.ts";
import { AgentmaticError, errorCodes, errorValue } from "../errors.ts";
import { candidates, impossible } from "../placement/filters.ts";
import type { Strategy } from "../placement/strategies.ts";
import type { Placeable, WorkerView } from "../placement/view.ts";
import { busy } from "../run/busy.ts";
import { inTheWay } from "../run/displacement.ts";
import type { EventKind } from "../run/events.ts";
import { zoneOf } from "../run/ids.ts";
import { changeRecord } from "../run/ledger.ts";
import type { RunEnd, ToCoordinator } from "../run/link.ts";
import type { PeerProcess } from "../run/ownership.ts";
import { anyone, type HandoffReason, isTerminal, keyOf, logNames, type RunRecord } from "../run/record.ts";
import type { RunHandle } from "../run/runner.ts";
import { checkTellable } from "../run/spec.ts";
import { adopt, deadState, end as endState, handOff, isPoison } from "../run/transitions.ts";
import { metricNames } from "../telemetry/names.ts";
import type { Accord } from "./accord.ts";
import { catchUp } from "./catch-up.ts";
import { Census } from "./census.ts";
import { Clearance, type ClearanceOptions } from "./clearance.ts";
import { DepthReport } from "./depth.ts";
import type { QueueOptions } from "./limits.ts";
import type { WorkerLink } from "./link.ts";
import { MemoryMirror } from "./mirror.ts";
import { PerStore } from "./per-store.ts";
import { RunQueue } from "./queue.ts";
import { Recovery } from "./recovery.ts";
import { Sender, type SenderOptions } from "./sender.ts";
import { Tracked } from "./tracked.ts";
import { TrackedRuns } from "./tracked-runs.ts";

export interface DispatcherOptions extends ClearanceOptions, SenderOptions {
  readonly saver: Saver;
  readonly coordinatorId: string;
  /** Where peers agree on who has a run. */
  readonly accord?: Accord;
  readonly strategy: Strategy;
  readonly takeoverMs: number;
  /** This process lives as long as a request: what is not over when it closes is anyone's. */
  readonly brief: boolean;
  readonly queue: QueueOptions;
  readonly cancel: (runId: string) => Promise<void>;
  readonly onHandoff: (runId: string, workerId: string, reason: HandoffReason) => void;
}

const storeRetryFirstMs = 50;
const storeRetryMaxMs = 2_000;
const refusalDelayMs = 20;
const refusalDelayMaxMs = 2_000;
/** Records read at once of runs that the peers have given to this coordinator. */
const takenAtOnce = 32;

export class Dispatcher {
  readonly #options: DispatcherOptions;
  readonly #runs: TrackedRuns = new TrackedRuns();
  readonly #queue: RunQueue<Tracked>;
  /** Accepted runs that are on no worker: queued, behind another run of their thread, or being looked at. */
  readonly census: Census = new Census();
  readonly #mirror: MemoryMirror;
  readonly #recoveries: PerStore<Recovery>;
  readonly #depths: PerStore<DepthReport>;
  #store: StoreIdentity | undefined;
  /** For the next look at a queue in which some wait for a time to come. */
  #alarm: { readonly atMs: number; readonly cancel: () => void } | undefined;
  readonly #pauses: Set<() => void> = new Set();
  readonly #clearance: Clearance;
  readonly #sender: Sender;
  /** True once the workers were told that runs wait for a slot. */
  #asked = false;
  #closed = false;

  constructor(options: DispatcherOptions) {
    this.#options = options;
    this.#clearance = new Clearance(options);
    this.#sender = new Sender(options);
    const { saver, ports, coordinatorId, takeoverMs, brief, fleet } = options;
    this.#queue = new RunQueue(options.queue);
    this.#mirror = new MemoryMirror(saver, ports);
    this.#recoveries = new PerStore(
      saver,
      (own, keeps) =>
        new Recovery({
          saver: own,
          ports,
          coordinatorId,
          takeoverMs,
          brief,
          agrees: () => options.accord?.ready !== false,
          isTracked: (runId) => this.#runs.has(runId),
          isConnected: (workerId) => fleet.of(workerId) !== undefined,
          fits: ({ spec }) => impossible(fleet.views(), this.placeable(spec)) === undefined,
          take: (record) => this.#takeOver(record),
          waiting: () => this.#runs.waiting(keeps, options.accord?.ready === false),
          queued: () => this.#runs.queued(keeps),
          look: (tracked) => {
            if (tracked.phase === "queued") this.#queue.remove(tracked);
            void this.reconsider(tracked, "recovered");
          },
          released: (threadId) => this.#lookAt(threadId),
        }),
    );
    this.#depths = new PerStore(saver, (own, keeps) => {
      const waiting = () => (saver.zones ? this.#runs.queued(keeps).length : this.#queue.size);
      const lives = (id: string) => this.#recoveries.all.some((recovery) => recovery.lives(id));
      return new DepthReport({ saver: own, ports, coordinatorId, waiting, lives });
    });
  }

  start(store: StoreIdentity): void {
    this.#store = store;
    for (const recovery of this.#recoveries.all) recovery.start();
    if (!this.#options.brief) for (const depth of this.#depths.all) depth.start();
  }

  /** Lets go of every run: `error` goes to those who wait. */
  async close(error: AgentmaticError): Promise<void> {
    this.#closed = true;
    const told = Promise.all(this.#depths.all.map((depth) => depth.close()));
    this.#queue.close();
    this.#alarm?.cancel();
    for (const over of [...this.#pauses]) over();
    await told;
    await Promise.all(this.#recoveries.all.map((recovery) => recovery.close()));
    if (this.#options.brief) await Promise.all(this.#runs.all.map((tracked) => this.#leave(tracked)));
    for (const tracked of this.#runs.all) tracked.fail(error);
    this.#runs.clear();
    await this.#options.witness.settled();
  }

  async #leave({ runId, record }: Tracked): Promise<void> {
    const { saver, coordinatorId, ports } = this.#options;
    try {
      await changeRecord(saver, runId, (now) => {
        if (now.state.coordinator !== coordinatorId) return undefined;
        // What may still be under way to a worker is stale then.
        return now.state.status === "queued"
          ? handOff(now, anyone, "drained", ports.clock.wallMs())
          : adopt(now, anyone);
      });
    } catch (thrown) {
      // It stands still then, which others see as well.
      const { code } = AgentmaticError.from(thrown);
      ports.logger.log("warn", "a run was not left to others", { ...logNames(record.spec), code });
    }
  }

  get queueDepth(): number {
    return this.#queue.size;
  }

  /** Runs that wait because every slot that was offered is taken. */
  get waitingForSlots(): number {
    return this.#asked ? this.#queue.size : 0;
  }

  find(runId: string): Tracked | undefined {
    return this.#runs.get(runId);
  }

  track(record: RunRecord): Tracked {
    const { runId } = record.spec;
    let tracked = this.#runs.get(runId);
    if (!tracked) {
      tracked = new Tracked(record, this.census);
      this.#runs.add(tracked);
      this.#watchDeadline(tracked);
    }
    return tracked;
  }

  /** Brings a run that was just accepted on its way, or finds out what became of it. */
  begin(tracked: Tracked): void {
    const { status, coordinator } = tracked.record.state;
    if (status === "queued" && coordinator === this.#options.coordinatorId) this.#enqueue(tracked);
    else void this.reconsider(tracked, "recovered");
  }

  /** Resolves once the peers, where there are any, have agreed that the run is there. Throws `Unavailable`. */
  async admitted({ runId, record, proposal }: Tracked): Promise<void> {
    const { accord } = this.#options;
    if (!accord || isTerminal(record.state.status)) return;
    // Its first assignment admits it, too.
    if (!proposal) return await accord.admit(runId);
    await proposal.catch((thrown: unknown) => {
      if (!AgentmaticError.is(thrown, "StaleAttempt")) throw thrown;
    });
  }

  /** The peers have agreed that these runs are this coordinator's. What cannot be read now is found by the sweeps. */
  async take(runIds: readonly string[]): Promise<void> {
    const { saver, accord, ports } = this.#options;
    for (let at = 0; at < runIds.length && !this.#closed; at += takenAtOnce) {
      const some = runIds.slice(at, at + takenAtOnce).map(async (runId) => {
        const tracked = this.#runs.get(runId);
        if (tracked) return tracked.phase === "waiting" ? await this.reconsider(tracked, "recovered") : undefined;
        const record = await saver.getRun(runId);
        if (!record || isTerminal(record.state.status)) accord?.finish(runId);
        else this.#takeOver(record);
      });
      for (const { status } of await Promise.allSettled(some)) {
        if (status === "rejected") ports.logger.log("warn", "a run of a peer that is gone was not read");
      }
    }
  }

  gone(process: PeerProcess): void {
    for (const recovery of this.#recoveries.all) recovery.gone(process);
  }

  /** A handle for one more reader; its kinds of events are asked for where the run is under way. */
  follow(tracked: Tracked, kinds: readonly EventKind[], afterSeq?: number): RunHandle {
    const before = new Set(tracked.kinds);
    if (afterSeq !== undefined) tracked.begin(kinds, afterSeq);
    const handle = tracked.handle(kinds);
    const { phase, link, record } = tracked;
    if (phase === "placed" && link && kinds.some((kind) => !before.has(kind))) {
      link.attach(tracked.runId, record.state.attempt, tracked.kinds);
      tracked.asked = true;
    }
    return handle;
  }

  placeable({ runId, threadId, graph, residency }: RunRecord["spec"], avoid?: ReadonlySet<string>): Placeable {
    const pinned = this.#mirror.workerOf(threadId);
    return {
      runId,
      threadId,
      graph,
      ...(residency ? { regions: residency.regions } : {}),
      ...(pinned === undefined ? {} : { pinned }),
      ...(avoid && avoid.size > 0 ? { avoid } : {}),
    };
  }

  workerUp(link: WorkerLink, same: boolean): void {
    // The stream broke and the worker is still there: go on following instead of handing off (P14).
    const { view } = link;
    if (view) for (const recovery of this.#recoveries.all) recovery.back(view.info.workerId);
    if (same) {
      const placed = this.#runs.placedOn(link);
      link.keep(new Set(placed.map(({ runId }) => runId)));
      for (const tracked of placed) void this.#reattach(tracked, link);
    }
    this.pump();
  }

  workerDown(link: WorkerLink, reason: "lost" | "silent"): void {
    for (const tracked of this.#runs.placedOn(link)) {
      if (this.#ownMemory(link)) void this.#failMemory(tracked);
      else void this.reconsider(tracked, reason, link.view?.info.workerId);
    }
  }

  /** What the worker has not begun goes elsewhere; what it has begun stays, however long the node takes. */
  workerHeld(link: WorkerLink): void {
    for (const tracked of this.#runs.placedOn(link)) {
      if (!link.unanswered.has(tracked.runId) || this.#ownMemory(link)) continue;
      void this.reconsider(tracked, "silent");
    }
  }

  receive(link: WorkerLink, frame: ToCoordinator): void {
    if (frame.type === "events") {
      for (const event of frame.events) {
        const follower = this.#runs.get(event.runId);
        // What a worker says of a run that was handed off is void.
        if (follower?.link !== link) continue;
        if (follower.behind) void this.#catchUp(follower);
        follower.event(event);
      }
      return;
    }
    if (frame.type !== "end" && frame.type !== "refusal" && frame.type !== "accepted") return;
    const tracked = this.#runs.get(frame.runId);
    if (tracked?.link !== link || tracked.phase !== "placed") return;
    if (frame.type === "accepted") {
      if (!tracked.asked) return;
      // From here on the worker tells of every kind that was asked for; what it did before is in the store. What was to be
      // looked for at its next event still is: an older owner may go on until this one has claimed the thread.
      const { behind } = tracked;
      void this.#catchUp(tracked);
      tracked.behind = behind;
      return;
    }
    if (frame.type === "end" && isTerminal(frame.status)) void this.#finished(tracked, link, frame);
    else if (frame.type === "end") this.#stopped(tracked, link, frame);
    else this.#refused(tracked, link, frame.error.code);
  }

  /** Places what can be placed, in the order of the queue. */
  pump(): void {
    if (this.#queue.size === 0) this.#asked = false;
    if (this.#closed || this.#queue.size === 0) return;
    // Nobody can say now who has a run; those who have one go on.
    if (this.#options.accord?.ready === false) return;
    this.#queue.drain(this.#options.ports.clock.monotonicMs(), (tracked) => {
      const workers = this.#options.fleet.views();
      if (!workers.some(({ permits, healthy }) => healthy && permits > 0)) {
        this.#askForSlots();
        return "stop";
      }
      const run = this.placeable(tracked.record.spec, tracked.avoid);
      const { workers: fit, eligible, failed } = candidates(workers, run);
      if (failed?.name === "memory") {
        void this.#failMemory(tracked);
        return "done";
      }
      if (failed) return "keep";
      if (this.#place(tracked, this.#options.strategy.choose(fit, run, eligible))) return "done";
      // Nothing has to change for the next choice to be another one: it is looked at again without a word from a worker.
      tracked.refusals++;
      this.#enqueue(tracked, Math.max(refusalDelayMs, refusalDelay(tracked)));
      return "done";
    });
    this.#setAlarm();
  }

  /** Once, until the queue was empty: while it is not, heartbeats say so. */
  #askForSlots(): void {
    if (this.#asked) return;
    this.#asked = true;
    this.#options.fleet.askForSlots();
  }

  #setAlarm(): void {
    const atMs = this.#queue.nextMs;
    if (atMs === this.#alarm?.atMs) return;
    this.#alarm?.cancel();
    this.#alarm = undefined;
    if (atMs === undefined) return;
    const { clock, timers } = this.#options.ports;
    const cancel = timers.after(Math.max(0, atMs - clock.monotonicMs()), () => {
      this.#alarm = undefined;
      this.pump();
    });
    this.#alarm = { atMs, cancel };
  }

  #enqueue(tracked: Tracked, delayMs = 0): void {
    if (this.#closed || tracked.phase === "ended") return;
    tracked.link = undefined;
    tracked.phase = tracked.record.active ? "queued" : "waiting";
    if (tracked.phase === "waiting" && tracked.record.spec.displaces) void this.#clearWay(tracked);
    if (tracked.leftMs(this.#options.ports.clock) <= 0) void this.#expire(tracked);
    if (tracked.phase !== "queued") return;
    const { clock, random } = this.#options.ports;
    tracked.dueMs ??= clock.monotonicMs();
    const { spec, state } = tracked.record;
    const { graph, regions, pinned } = this.placeable(spec);
    this.#queue.add(tracked, {
      key: keyOf(spec),
      priority: spec.priority ?? "normal",
      needs: JSON.stringify([zoneOf(spec.runId), graph.name, graph.version, regions, pinned]),
      sinceMs: spec.createdAtMs,
      // Its hand-off must not take as long as the backlog.
      begun: state.claimSeq !== null,
      notBeforeMs: delayMs === 0 ? 0 : clock.monotonicMs() + delayMs * (0.5 + random.next() / 2),
    });
    this.pump();
  }

  /** Cancels the runs that this one does away with, until that is written down for each of them. */
  async #clearWay(tracked: Tracked): Promise<void> {
    const { saver, ports, cancel } = this.#options;
    if (tracked.clearing) return;
    tracked.clearing = true;
    for (let delayMs = storeRetryFirstMs; !this.#closed && tracked.phase !== "ended"; delayMs *= 2) {
      try {
        const others = await inTheWay(saver, tracked.record);
        for (const { spec } of others) await cancel(spec.runId);
        break;
      } catch (thrown) {
        const { code } = AgentmaticError.from(thrown);
        ports.logger.log("warn", "the runs before one were not cancelled yet", {
          ...logNames(tracked.record.spec),
          code,
        });
      }
      await this.#pause(Math.min(storeRetryMaxMs, delayMs));
    }
    tracked.clearing = false;
  }

  /** Throws `Unsupported` where a worker keeps threads in a memory of its own: what was before a run is not known there. */
  checkShared(what: string): void {
    if (this.#options.fleet.views().every(({ info }) => !this.#mirror.needed(info.store, this.#store!))) return;
    throw new AgentmaticError("Unsupported", `whenBusy: ${what} needs a store that coordinator and workers share`);
  }

  #place(tracked: Tracked, worker: WorkerView): boolean {
    const link = this.#options.fleet.of(worker.info.workerId);
    if (!link) return false;
    const { spec } = tracked.record;
    try {
      checkTellable(spec.graph, spec);
    } catch (thrown) {
      void this.#endWaiting(tracked, AgentmaticError.from(thrown));
      return true;
    }
    const refusal = this.#clearance.refusal(tracked.record);
    if (refusal) {
      void this.#refuse(tracked, refusal);
      return true;
    }
    const { accord } = this.#options;
    if (!accord) return this.#dispatch(tracked, link, worker);
    void this.#propose(tracked, link, worker, accord);
    return true;
  }

  /** For a run that was accepted before any worker had told of the rule that its graph has from its author. */
  async #refuse(tracked: Tracked, refusal: AgentmaticError): Promise<void> {
    tracked.phase = "checking";
    // Accepted here, it ends as it would have been refused; what others have accepted goes on inside.
    if (tracked.record.state.revision === 1) await this.#endWaiting(tracked, refusal);
    else await this.#leaveAbroad(tracked, tracked.record, refusal);
  }

  /** Dispatches a run once the peers have agreed on its worker. */
  async #propose(tracked: Tracked, link: WorkerLink, worker: WorkerView, accord: Accord): Promise<void> {
    const proposal = accord.assign(tracked.runId, tracked.record.state.attempt, worker.info.workerId);
    const giveBack = link.reserve();
    tracked.phase = "proposed";
    tracked.proposal = proposal;
    const agreed = await proposal.catch((thrown: unknown) => AgentmaticError.from(thrown));
    giveBack();
    // It was cancelled meanwhile, or given to this coordinator anew.
    if (tracked.proposal !== proposal || tracked.phase !== "proposed") return;
    if ("coordinatorId" in agreed && agreed.coordinatorId === this.#options.coordinatorId) {
      if (!this.#dispatch(tracked, link, worker, agreed.epoch)) this.#enqueue(tracked);
    } else if ("code" in agreed && agreed.code !== "StaleAttempt") {
      tracked.proposal = undefined;
      tracked.refusals++;
      this.#enqueue(tracked, refusalDelay(tracked));
    } else {
      // Another coordinator may have dispatched it: its attempt must be stale.
      await this.reconsider(tracked, "lost");
    }
  }

  #dispatch(tracked: Tracked, link: WorkerLink, worker: WorkerView, epoch?: number): boolean {
    const inline = () => (this.#ownMemory(link) ? this.#mirror.inline(tracked.record.spec, worker) : undefined);
    return this.#sender.send(tracked, link, worker, inline, epoch);
  }

  #attach(tracked: Tracked, link: WorkerLink): void {
    tracked.phase = "placed";
    tracked.brokenMs = undefined;
    tracked.link = link;
    this.#queue.hold(tracked, tracked.key);
    const { attempt } = tracked.record.state;
    tracked.asked = true;
    if (link.attach(tracked.runId, attempt, tracked.kinds)) tracked.sayFlow();
    else void this.reconsider(tracked, "lost");
  }

  #reattach(tracked: Tracked, link: WorkerLink): Promise<void> {
    this.#attach(tracked, link);
    if (tracked.settings.durability === "exit" && tracked.replayable.length > 0) {
      const text = `run ${tracked.runId} goes on; what was missed of its events is not stored before its end (durability "exit")`;
      tracked.breakOff(new AgentmaticError("Unavailable", text));
    }
    const caughtUp = this.#catchUp(tracked);
    // Commits between that look and the worker's hearing of the new follower are found at the next event, or at the end.
    tracked.behind = true;
    return caughtUp;
  }

  async #finished(tracked: Tracked, link: WorkerLink, end: RunEnd): Promise<void> {
    // Its state was too big to be sent: the store has it.
    if (!end.values && !this.#ownMemory(link)) return await this.reconsider(tracked, "recovered");
    try {
      const refusal = await this.#clearance.threadsRefusal(tracked);
      if (refusal) return this.#fail(tracked, refusal);
    } catch {
      // The store is asked until it answers.
      return await this.reconsider(tracked, "recovered");
    }
    if (this.#ownMemory(link)) {
      await this.#options.witness.ending(tracked.record, end.status, link.view?.info.workerId);
      await this.#mirror.finish(tracked.record, end);
    } else if (tracked.behind || tracked.holding || tracked.asked) await this.#catchUp(tracked);
    this.#complete(tracked, end);
  }

  #complete(tracked: Tracked, end: RunEnd): void {
    if (tracked.phase === "ended") return;
    this.census.end(tracked.key, this.#options.ports.clock.monotonicMs());
    this.#letGo(tracked);
    tracked.finish(end);
    this.#options.metrics.add(metricNames.runs, 1, { status: end.status });
    this.#lookAt(tracked.record.spec.threadId);
  }

  /** The thread's next run may be due, however many others wait. */
  #lookAt(threadId: string): void {
    for (const next of this.#runs.nextOf(threadId)) void this.reconsider(next, "recovered");
  }

  /** The attempt is over, the run is not. The record says what comes next. */
  #stopped(tracked: Tracked, link: WorkerLink, end: RunEnd): void {
    const code = end.error?.code;
    const fenced = code === "FencedOut" || code === "StaleAttempt";
    // What no other attempt could do better either counts like a lost worker: it must come to an end (P14).
    const mayDoElsewhere = code !== undefined && (code === "ResidencyViolation" || busy.includes(code));
    const isFinal = code !== undefined && !fenced && !mayDoElsewhere && !errorCodes[code].retryable;
    // Whoever may claim and may not write would run the same step for ever.
    const hopeless = isFinal || code === "PermissionDenied";
    const reason: HandoffReason = fenced ? "fenced" : hopeless ? "broken" : "refused";
    // One without its store has nothing to do, and would be chosen again and again.
    if (mayDoElsewhere && link.view) tracked.shun(link.view.info.workerId);
    tracked.refusals++;
    tracked.brokenBy = code;
    void this.reconsider(tracked, reason, link.view?.info.workerId);
  }

  #refused(tracked: Tracked, link: WorkerLink, code: string): void {
    tracked.refusals++;
    if (code === "NotFound") {
      // The answer to an attach: it ended there while the link was broken, or never began.
      void this.reconsider(tracked, "lost", link.view?.info.workerId);
      return;
    }
    if (link.view && code !== "ResourceExhausted") tracked.avoid.add(link.view.info.workerId);
    this.#enqueue(tracked, refusalDelay(tracked));
  }

  /**
   * Reads the record and does what it says: it ended, somebody else follows it, it waits for its turn, or it is ours to
   * place, after a hand-off where its owner is not to be waited for. `gone`: the worker that is known not to have it.
   */
  async reconsider(tracked: Tracked, reason: HandoffReason, gone?: string): Promise<void> {
    if (tracked.phase === "ended") return;
    if (tracked.phase === "placed") tracked.brokenMs = this.#options.ports.clock.monotonicMs();
    tracked.phase = "checking";
    tracked.span?.end();
    const { logger } = this.#options.ports;
    for (let delayMs = storeRetryFirstMs; !this.#closed; delayMs = Math.min(storeRetryMaxMs, delayMs * 2)) {
      try {
        await this.#decide(tracked, reason, gone);
        return;
      } catch (thrown) {
        const { code } = AgentmaticError.from(thrown);
        logger.log("warn", "a run's record was not read or written", { ...logNames(tracked.record.spec), code });
      }
      await this.#pause(delayMs);
    }
  }

  async #decide(tracked: Tracked, reason: HandoffReason, gone: string | undefined): Promise<void> {
    const { saver, coordinatorId, fleet, ports } = this.#options;
    const askedMs = ports.clock.monotonicMs();
    const record = await saver.getRun(tracked.runId);
    const refusal =
      record && record.state.claimSeq !== null ? await this.#clearance.threadsRefusal(tracked) : undefined;
    // Cancelled or past its deadline meanwhile: what was read may be older than that.
    if (tracked.phase === "ended") return;
    if (!record)
      return this.#fail(tracked, new AgentmaticError("DataLoss", `run ${tracked.runId} is gone from the store`));
    if (refusal) return await this.#leaveAbroad(tracked, record, refusal);
    const { attempt } = tracked.record.state;
    // Somebody else gave it to its next attempt: its worker that drains, another coordinator.
    if (record.state.attempt > attempt) tracked.retract(attempt);
    tracked.record = record;
    const { state } = record;
    if (isTerminal(state.status)) return await this.ended(tracked, record);
    const mine = state.coordinator === coordinatorId;
    if (state.status === "queued") {
      if (!mine && !this.#recoveries.of(record.spec.runId).orphaned(record, askedMs)) return this.#watch(tracked);
      if (state.cancelRequested) return await this.#cancelled(tracked, record);
      // A dispatch may still be under way to a worker that is only slow: its attempt must be stale when it arrives.
      if (reason === "lost" || reason === "silent") return await this.#handOff(tracked, record, reason);
      // Nobody was ever sent the attempt of a run that is anyone's.
      if (state.coordinator === anyone) {
        tracked.record = await saver.updateRun(tracked.runId, adopt(record, coordinatorId));
        return this.#enqueue(tracked);
      }
      // The same goes for what its coordinator sends when it was only frozen.
      if (!mine) return await this.#handOff(tracked, record, "recovered");
      return this.#enqueue(tracked, refusalDelay(tracked));
    }
    const owner = state.owner === null || state.owner === gone ? undefined : fleet.of(state.owner);
    if (owner) {
      // Followed in any case, taken over only from a coordinator that is gone.
      if (!mine && this.#recoveries.of(record.spec.runId).orphaned(record, askedMs)) {
        tracked.record = await saver.updateRun(tracked.runId, adopt(record, coordinatorId));
      }
      return await this.#reattach(tracked, owner);
    }
    if (state.owner !== null && state.owner !== gone && fleet.held(state.owner)) return this.#watch(tracked);
    // Nobody here has lost it: its owner may live on without being known here. Only its lease can tell.
    const known = mine && reason !== "recovered";
    if (!known && !this.#recoveries.of(record.spec.runId).leaseExpired(record, askedMs)) return this.#watch(tracked);
    await this.#handOff(tracked, record, reason);
  }

  #catchUp(tracked: Tracked, over = false): Promise<void> {
    const { saver, ports } = this.#options;
    return catchUp(tracked, over, { saver, ports, pause: (ms) => this.#pause(ms), closed: () => this.#closed });
  }

  /** A run that nobody has begun ends here when its time is over; one on a worker ends there. */
  #watchDeadline(tracked: Tracked): void {
    const { ports } = this.#options;
    if (tracked.record.spec.deadlineMs === undefined) return;
    const cancel = ports.timers.after(Math.max(0, tracked.leftMs(ports.clock)), () => void this.#expire(tracked));
    tracked.end.then(cancel, cancel);
  }

  async #expire(tracked: Tracked): Promise<void> {
    if (this.#closed || (tracked.phase !== "queued" && tracked.phase !== "waiting")) return;
    // Its own coordinator looks after it, by the clock that it was accepted by; who takes it over looks again.
    if (tracked.record.state.coordinator !== this.#options.coordinatorId) return;
    const { spec } = tracked.record;
    const why = impossible(this.#options.fleet.views(), this.placeable(spec))?.message;
    const late = `the run did not end within ${spec.deadlineMs} ms; it was on no worker when they were over`;
    await this.#endWaiting(
      tracked,
      new AgentmaticError("DeadlineExceeded", why === undefined ? late : `${late}: ${why}`),
    );
  }

  /** Fails a run that is on no worker. */
  async #endWaiting(tracked: Tracked, error: AgentmaticError): Promise<void> {
    this.#queue.remove(tracked);
    tracked.phase = "checking";
    const { witness, ports } = this.#options;
    const outcome = { checkpointId: null, error: errorValue(error) };
    try {
      const record = await witness.change(tracked.runId, (now) =>
        now.state.status === "queued" ? endState(now, "failed", outcome) : undefined,
      );
      if (isTerminal(record.state.status)) await this.ended(tracked, record);
      else await this.reconsider(tracked, "recovered");
    } catch (thrown) {
      ports.logger.log("warn", "a run that cannot go on was not ended", {
        ...logNames(tracked.record.spec),
        code: AgentmaticError.from(thrown).code,
      });
      // Looked at again once the store is back, and found the same.
      tracked.refusals++;
      await this.reconsider(tracked, "refused");
    }
  }

  #pause(delayMs: number): Promise<void> {
    const { timers, random } = this.#options.ports;
    return new Promise((resolve) => {
      const over = () => {
        cancel();
        this.#pauses.delete(over);
        resolve();
      };
      const cancel = timers.after(delayMs * (0.5 + random.next() / 2), over);
      this.#pauses.add(over);
    });
  }

  /** Somebody else is at it: looked at again at the next sweep. Readers are told of what was committed by then. */
  #watch(tracked: Tracked): void {
    tracked.phase = "waiting";
    this.#queue.remove(tracked);
    if (tracked.record.state.status === "running") void this.#catchUp(tracked);
  }

  async #handOff(tracked: Tracked, record: RunRecord, reason: HandoffReason): Promise<void> {
    const { saver, coordinatorId, ports, metrics, witness, onHandoff } = this.#options;
    if (record.state.cancelRequested) return await this.#cancelled(tracked, record);
    const next = handOff(record, coordinatorId, reason, ports.clock.wallMs());
    if (isPoison(next, record.spec.maxAttempts)) {
      const code = reason === "broken" ? tracked.brokenBy : undefined;
      const dead = await witness.update(record, deadState(record, next.poison, next.history, code));
      return await this.ended(tracked, dead);
    }
    tracked.record = await saver.updateRun(tracked.runId, next);
    void witness.note(tracked.record);
    if (record.state.status === "running") {
      tracked.retract(record.state.attempt);
      metrics.add(metricNames.handoffs, 1, { reason });
      onHandoff(tracked.runId, record.state.owner ?? "", reason);
    }
    const delayMs = refusalDelay(tracked);
    if (reason === "lost" || reason === "silent") tracked.refusals = 0;
    this.#enqueue(tracked, tracked.refusals === 0 ? 0 : delayMs);
  }

  /** Nobody is left who could end it, and nobody needs to go on. */
  async #cancelled(tracked: Tracked, record: RunRecord): Promise<void> {
    const error = { code: "Cancelled", message: "the run was cancelled" } as const;
    const next = endState(record, "cancelled", { checkpointId: null, error });
    await this.ended(tracked, await this.#options.witness.update(record, next));
  }

  /** The record is terminal: whoever waits is told what it says. */
  async ended(tracked: Tracked, record: RunRecord): Promise<void> {
    const { runId, threadId } = record.spec;
    this.#queue.remove(tracked);
    const end = await storedEnd(this.#options.saver, runId, threadId, record.state);
    await this.#catchUp(tracked, true);
    this.#complete(tracked, end);
  }

  #fail(tracked: Tracked, error: AgentmaticError): void {
    if (tracked.phase === "ended") return;
    this.#letGo(tracked);
    tracked.fail(error);
  }

  #letGo(tracked: Tracked): void {
    this.#runs.delete(tracked);
    this.#options.accord?.finish(tracked.runId);
    this.#queue.remove(tracked);
    // Another run of its key may have waited for this.
    this.pump();
  }

  /** True where coordinator and worker keep their state each in a memory of its own. */
  #ownMemory(link: WorkerLink): boolean {
    return this.#mirror.needed(link.view!.info.store, this.#store!);
  }

  /** The store was a lost worker's memory: the run cannot go on, and starting it again in silence is no option. */
  async #failMemory(tracked: Tracked): Promise<void> {
    tracked.phase = "checking";
    const text = `run ${tracked.runId}: its worker is gone, and with it the memory that held its checkpoints; give the workers a shared store (Postgres, Redis, S3, or SQLite on one host) and runs are handed off`;
    const outcome = { checkpointId: null, error: errorValue(new AgentmaticError("DataLoss", text)) };
    const record = await this.#options.witness.change(tracked.runId, (now) => endState(now, "failed", outcome));
    await this.ended(tracked, record);
  }

  #takeOver(record: RunRecord): void {
    if (this.#closed || this.#runs.has(record.spec.runId) || this.#clearance.isAbroad(record)) return;
    void this.reconsider(this.track(record), "recovered");
  }

  /** Whoever waits here for the run hears why he is told nothing of it. */
  async #leaveAbroad(tracked: Tracked, record: RunRecord, refusal: AgentmaticError): Promise<void> {
    if (!isTerminal(record.state.status)) {
      this.#clearance.sayAbroad(record, refusal);
      await this.#leave(tracked);
    }
    this.#fail(tracked, refusal);
  }
}

function refusalDelay({ refusals }: Tracked): number {
  return refusals < 2 ? 0 : Math.min(refusalDelayMaxMs, refusalDelayMs * 2 ** Math.min(refusals, 10));
}
