/**
 * Finds runs that nobody looks after: those of a coordinator that is gone, and those whose owner's lease stands still.
 *
 * PROTOCOL.md P4: only what was *seen* to stand still for a whole limit, on this process's own clock, is taken over;
 * live owners are re-attached to first. P12: this is also the sweep that places runs whose admission was cut short.
 */
import { letGo } from "../checkpoint/left-claims.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { invokeGraph, isHolder } from "../run/holder.ts";
import type { PeerProcess } from "../run/ownership.ts";
import { anyone, type RunRecord } from "../run/record.ts";
import type { RunQuery } from "../run/store.ts";
import { StillWatch } from "../run/watch.ts";
import type { Tracked } from "./tracked.ts";

export interface RecoveryOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly coordinatorId: string;
  readonly takeoverMs: number;
  /** It looks after the runs that it was asked for and finds no others. */
  readonly brief: boolean;
  /** False where peers agree on who has a run, and this one cannot take part now. */
  readonly agrees: () => boolean;
  readonly isTracked: (runId: string) => boolean;
  readonly isConnected: (workerId: string) => boolean;
  /** True where a worker that is known could have the run, now or later. */
  readonly fits: (record: RunRecord) => boolean;
  readonly take: (record: RunRecord) => void;
  /** Tracked runs that wait for another run or another coordinator. */
  readonly waiting: () => readonly Tracked[];
  /** Tracked runs that wait for a slot. */
  readonly queued: () => readonly Tracked[];
  readonly look: (tracked: Tracked) => void;
  /** Sooner than the next sweep: another coordinator's run, or a local one, has made room on this thread. */
  readonly released: (threadId: string) => void;
}

/** Sweeps within one take-over limit. */
const sweepsPerLimit = 6;
/** Every so many sweeps this coordinator's own records are looked at as well. */
const ownSweepEvery = 4;
/** Records read in one page of a sweep, and pages in one sweep: the next one goes on from there. */
const pageMax = 500;
const pagesMax = 20;

/** Of those that have gone: runs of any that went before are judged by their leases alone. */
const goneMax = 1000;

/** A way through all records of a kind, over as many sweeps as it takes. */
interface Tour {
  readonly whose: Pick<RunQuery, "coordinator" | "notCoordinator">;
  /** What stands still among them. */
  readonly watch: StillWatch;
  readonly seen: Set<string>;
  after: string | undefined;
}

export class Recovery {
  readonly #options: RecoveryOptions;
  readonly #members: StillWatch;
  readonly #leases: StillWatch;
  readonly #others: Tour;
  /** Own records that nobody here follows: their admission was cut short by a lost answer. */
  readonly #own: Tour;
  /** Runs that were queued here when the look at the own records began, and have not been met there yet. */
  readonly #missed: Map<string, Tracked> = new Map();
  #dead: ReadonlySet<string> = new Set();
  /** Coordinators that the peers call gone, each with its beat when that was first looked at: one whose beat grows lives. */
  readonly #left: Map<string, number | undefined> = new Map();
  /** Workers that the peers call gone. */
  readonly #lost: Set<string> = new Set();
  #known: ReadonlySet<string> = new Set();
  /** Undefined before the first look. */
  #listed: ReadonlySet<string> | undefined;
  #cancel: (() => void) | undefined;
  #cancelPulse: (() => void) | undefined;
  #beat: Promise<void> | undefined;
  #sweeping = false;
  #ignore: (() => void) | undefined;
  #running: Promise<void> | undefined;
  #sweeps = 0;
  #started = false;
  #closed = false;

  constructor(options: RecoveryOptions) {
    this.#options = options;
    const { coordinatorId, takeoverMs, ports } = options;
    const watch = (limitMs: number) => new StillWatch(ports.clock, limitMs);
    this.#members = watch(takeoverMs);
    this.#leases = watch(takeoverMs);
    this.#others = tour({ notCoordinator: coordinatorId }, this.#leases);
    this.#own = tour({ coordinator: coordinatorId }, watch(takeoverMs * 2));
  }

  start(): void {
    if (this.#started) return;
    this.#started = true;
    this.#ignore = this.#options.saver.releases?.listen(this.#options.released);
    this.#next();
    this.#pulse();
  }

  /** While a sweep is under way, which takes as long as the store does: this process is neither gone nor asleep. */
  #pulse(): void {
    const { saver, ports, coordinatorId, takeoverMs, brief, agrees } = this.#options;
    this.#cancelPulse = ports.timers.after(takeoverMs / sweepsPerLimit, () => {
      for (const watch of [this.#members, this.#leases, this.#own.watch]) watch.alive();
      if (this.#sweeping && !brief && agrees()) {
        // One at a time; of a store that is out of reach the sweep tells.
        this.#beat ??= saver
          .beat(coordinatorId)
          .then(nothing, nothing)
          .finally(() => {
            this.#beat = undefined;
          });
      }
      this.#pulse();
    });
  }

  #next(): void {
    if (this.#closed) return;
    this.#sweeping = true;
    this.#running = this.#sweep().finally(() => {
      this.#sweeping = false;
      if (this.#closed) return;
      this.#cancel = this.#options.ports.timers.after(this.#options.takeoverMs / sweepsPerLimit, () => this.#next());
    });
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#cancel?.();
    this.#cancelPulse?.();
    this.#ignore?.();
    await this.#running;
    await this.#beat;
    const { saver, coordinatorId, brief } = this.#options;
    if (!brief) await saver.removeMember(coordinatorId).catch(() => undefined);
  }

  /** The peers have agreed on it: its runs need not stand still for a whole limit. */
  gone({ coordinatorId, workerId }: PeerProcess): void {
    this.#left.set(coordinatorId, undefined);
    this.#lost.add(workerId);
    for (const gone of [this.#left, this.#lost]) {
      const [oldest] = gone.keys();
      if (gone.size > goneMax) gone.delete(oldest!);
    }
  }

  /** The worker was reached after all. */
  back(workerId: string): void {
    this.#lost.delete(workerId);
  }

  /** True where the run's coordinator is gone; one that was never in the list is judged by the record's standing still. */
  orphaned({ spec, state }: RunRecord, askedMs?: number): boolean {
    const still = this.#leases.still(spec.runId, leaseMark(state), askedMs);
    const { coordinator } = state;
    if (coordinator === anyone) return true;
    if (coordinator !== null && this.#left.has(coordinator)) return true;
    return coordinator === null || !this.#known.has(coordinator) ? still : this.#dead.has(coordinator);
  }

  /** True for a coordinator that is there, as far as is known. */
  lives(memberId: string): boolean {
    return !this.#listed || (this.#listed.has(memberId) && !this.#dead.has(memberId));
  }

  /** `askedMs`: when the record was asked for, where no sweep has read it. */
  leaseExpired({ spec, state }: RunRecord, askedMs?: number): boolean {
    if (state.owner !== null && this.#lost.has(state.owner)) return true;
    return this.#leases.still(spec.runId, leaseMark(state), askedMs);
  }

  /** Never rejects: a store out of reach is tried again at the next sweep. */
  async #sweep(): Promise<void> {
    const { saver, coordinatorId, ports, brief, agrees } = this.#options;
    try {
      if (brief && this.#options.waiting().length === 0) return;
      this.#leases.round();
      // Without the others it can begin no run: its silence leaves those that it has to them, and it judges nobody's.
      if (agrees()) {
        if (!brief) await saver.beat(coordinatorId);
        await this.#watchMembers();
        if (!brief) await this.#sweepAll();
      }
      for (const tracked of this.#options.waiting()) this.#options.look(tracked);
    } catch (thrown) {
      ports.logger.log("warn", "the sweep for lost runs failed", { code: AgentmaticError.from(thrown).code });
    }
  }

  async #sweepAll(): Promise<void> {
    // Their leases are watched as well, when they are looked at.
    for (const { runId } of this.#options.waiting()) this.#others.seen.add(runId);
    const left: RunRecord[] = [];
    await this.#eachRun(this.#others, (record) => {
      if (isHolder(record.spec)) {
        if (this.#isLeft(record)) left.push(record);
      } else if (this.#mayTake(record)) this.#options.take(record);
    });
    for (const record of left) await letGo(this.#options.saver, record);
    if (this.#sweeps++ % ownSweepEvery === 0) await this.#sweepOwn();
  }

  /** P12: a run that was stored while its answer was lost is accepted, whatever its caller heard. */
  async #sweepOwn(): Promise<void> {
    const { watch } = this.#own;
    const { queued, take, look } = this.#options;
    watch.round();
    if (this.#own.after === undefined) {
      this.#missed.clear();
      for (const tracked of queued()) this.#missed.set(tracked.runId, tracked);
    }
    await this.#eachRun(this.#own, (record) => {
      if (watch.still(record.spec.runId, leaseMark(record.state))) take(record);
    });
    if (this.#own.after !== undefined) return;
    // Cancelled at another coordinator, or taken over by it: nobody tells this one.
    for (const tracked of this.#missed.values()) if (tracked.phase === "queued") look(tracked);
    this.#missed.clear();
  }

  async #watchMembers(): Promise<void> {
    this.#members.round();
    const members = await this.#options.saver.members();
    const dead = new Set<string>();
    for (const { id, beat } of members) {
      if (this.#members.still(id, String(beat))) dead.add(id);
      if (!this.#left.has(id)) continue;
      const before = this.#left.get(id);
      if (before === undefined) this.#left.set(id, beat);
      else if (before !== beat) this.#left.delete(id);
    }
    const now = new Set(members.map(({ id }) => id));
    // One that was there and took itself off the list has left for good.
    const gone = [...this.#known].filter((id) => !now.has(id)).slice(-goneMax);
    for (const id of gone) dead.add(id);
    this.#known = new Set([...gone, ...now]);
    this.#members.keep(this.#known);
    this.#dead = dead;
    this.#listed = now;
  }

  async #eachRun(tour: Tour, visit: (record: RunRecord) => void): Promise<void> {
    const { saver, isTracked } = this.#options;
    const { whose, watch, seen } = tour;
    for (let page = 0; page < pagesMax; page++) {
      const records = await saver.listRuns({
        statuses: ["queued", "running"],
        ...whose,
        limit: pageMax,
        ...(tour.after === undefined ? {} : { after: tour.after }),
      });
      for (const record of records) {
        const { runId } = record.spec;
        if (tour === this.#own) this.#missed.delete(runId);
        if (isTracked(runId)) continue;
        seen.add(runId);
        visit(record);
      }
      if (records.length < pageMax) {
        tour.after = undefined;
        watch.keep(seen);
        seen.clear();
        return;
      }
      tour.after = records.at(-1)!.spec.runId;
    }
  }

  /** An invoke that writes, or whose claim is given back in time, is not. An import goes on where it was cut off. */
  #isLeft({ spec, state, headSeq }: RunRecord): boolean {
    return spec.graph.name === invokeGraph.name && this.#leases.still(spec.runId, `${leaseMark(state)} ${headSeq}`);
  }

  #mayTake(record: RunRecord): boolean {
    const { spec, state } = record;
    if (!this.orphaned(record)) return false;
    // Whoever joins such a run is told its every word: here only what nobody comes for is taken, and what could go on.
    const still = this.#leases.still(spec.runId, leaseMark(state));
    if (state.coordinator === anyone && !(still && this.#options.fits(record))) return false;
    if (state.status === "queued") return true;
    return this.leaseExpired(record) || (state.owner !== null && this.#options.isConnected(state.owner));
  }
}

function tour(whose: Tour["whose"], watch: StillWatch): Tour {
  return { whose, watch, seen: new Set(), after: undefined };
}

const nothing = () => undefined;

function leaseMark({ revision, lease }: RunRecord["state"]): string {
  return `${revision} ${lease}`;
}
