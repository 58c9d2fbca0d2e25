/**
 * A run that is begun before it is admitted, on the guess that its thread is new: admission, claim and the input's checkpoint
 * are then one write in place of two (docs/decisions/0028). No node starts and nothing is told before the store has taken it.
 * Where it does not, the attempt ends as one that was fenced out, and the run is admitted and executed like any other.
 */
import { decodeValue } from "../checkpoint/codec.ts";
import type { Claim, Commit, Opener, Saver, WriteResult } from "../checkpoint/saver.ts";
import type { Answer } from "../engine/durable.ts";
import type { HeldLease } from "../engine/lease.ts";
import type { Stop } from "../engine/stop.ts";
import { AgentmaticError } from "../errors.ts";
import type { Plan } from "../graph/plan.ts";
import { type Claimer, noHead } from "../run/claim.ts";
import { type Asked, isPlain } from "../run/displacement.ts";
import type { RunRecord, RunSpec } from "../run/record.ts";
import { readSettings } from "../run/settings.ts";
import type { Admission, Admitted } from "../run/store.ts";
import { claimedState, initialState } from "../run/transitions.ts";

/** New threads in a row after which the next one is guessed to be new again: a wrong guess encodes and sends an input twice. */
const newInARow = 3;

/** Says which runs of a graph are begun that way. */
export class Openings {
  readonly #saver: Saver;
  readonly #entersAtOnce: boolean;
  /** New threads that are still to come before the next guess. */
  #wanted = 0;

  constructor(plan: Plan, saver: Saver) {
    this.#saver = saver;
    this.#entersAtOnce = entersAtOnce(plan);
  }

  /** Undefined for a run that is to be admitted first. */
  of(asked: Asked & { readonly claimer: Claimer }): Opening | undefined {
    const { opener } = this.#saver;
    if (opener?.saver !== this.#saver || !this.#entersAtOnce || this.#wanted > 0) return undefined;
    return isPlain(asked) && waitsForItsInput(asked.spec) ? new Opening(opener, asked) : undefined;
  }

  /** After each admission. */
  learn({ record, created }: Admitted, opening: Opening | undefined): void {
    const wasNew = opening ? opening.isTaken : created && record.ticket === 1;
    this.#wanted = wasNew ? Math.max(0, this.#wanted - 1) : newInARow;
  }
}

/** Schemas and the conditional edges of START may wait for something, and do what only an accepted run may. */
function entersAtOnce({ entry, inputSchema, channels, residency }: Plan): boolean {
  if (entry.branches.length > 0 || inputSchema || residency) return false;
  return ![...channels.values()].some(({ schema, valueSchema }) => schema ?? valueSchema);
}

/** Under another durability the first node does not wait for the input's checkpoint. */
function waitsForItsInput({ kind, fromCheckpointId, settings }: RunSpec): boolean {
  if (kind !== "input" || fromCheckpointId !== undefined) return false;
  return !settings || (readSettings(decodeValue(settings)).durability ?? "sync") === "sync";
}

/** Made once: an error's stack costs as much as several supersteps. */
const notOpened = new AgentmaticError("FencedOut", "the run was not admitted together with its input");
const refused: readonly WriteResult[] = [{ ok: false, error: notOpened }];
const taken: readonly WriteResult[] = [{ ok: true }];

/** For its attempt it is the lease as well: one of a claim that is not made yet cannot be renewed. */
export class Opening implements HeldLease {
  /** What the admission makes of a new thread. */
  readonly claim: Claim;
  readonly #opener: Opener;
  readonly #admission: Admission;
  #admitted: Promise<Admitted> | undefined;
  #hold: (() => HeldLease) | undefined;
  #stop: Stop | undefined;
  #lease: HeldLease | undefined;
  #isOver = false;

  constructor(opener: Opener, admission: Admission & { readonly claimer: Claimer }) {
    const { spec, coordinator, claimer } = admission;
    const state = claimedState({ spec, state: initialState(coordinator) }, claimer.owner, noHead);
    const record = { spec, state, ticket: 1, active: true, headSeq: 0 };
    this.claim = { fence: { threadId: spec.threadId, epoch: 1, nonce: claimer.nonce }, head: noHead, record };
    this.#opener = opener;
    this.#admission = admission;
  }

  /** Once `admitted` has resolved: the attempt goes on, and is the run's first. */
  get isTaken(): boolean {
    return this.#lease !== undefined;
  }

  /** `hold` is called once the claim is made. `stop`: of the attempt. */
  leased(hold: () => HeldLease, stop: Stop): HeldLease {
    this.#stop = stop;
    this.#hold = hold;
    return this;
  }

  /**
   * To be called right after the attempt was begun, so that admissions keep the order of their calls: where it has not come to
   * its input's checkpoint by then, the run is admitted without.
   */
  admitted(): Promise<Admitted> {
    if (this.#admitted) return this.#admitted;
    this.#isOver = true;
    return this.#opener.saver.admit(this.#admission);
  }

  /** The store declines one that ends the run, as by a reducer's error: the attempt after this one comes to the same. */
  commit(first: Commit): Answer {
    if (this.#isOver || this.#admitted) return this.#refuse();
    const { commitId } = first;
    this.#admitted = this.#opener.open(this.#admission, first);
    return this.#admitted.then(
      ({ claim, record }) => (claim?.head.commitId === commitId ? this.#take(record) : this.#refuse()),
      () => this.#refuse(),
    );
  }

  check(): Promise<void> | undefined {
    return this.#lease ? this.#lease.check() : Promise.reject(notOpened);
  }

  get lost(): AgentmaticError | undefined {
    return this.#isOver ? notOpened : this.#lease?.lost;
  }

  release(): void {
    this.#lease?.release();
  }

  #take({ state }: RunRecord): readonly WriteResult[] {
    // Between an answer that was lost and this one.
    if (state.cancelRequested) this.#stop?.cancel();
    this.#lease = this.#hold?.();
    this.#hold = undefined;
    return taken;
  }

  #refuse(): readonly WriteResult[] {
    this.#isOver = true;
    return refused;
  }
}
