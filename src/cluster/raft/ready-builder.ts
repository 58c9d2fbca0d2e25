/** Builds each `Ready` from the changes since the previous one, and records its completion on `advance`. */
import { AgentmaticError } from "../../errors.ts";
import { payloadBytes } from "./log/entry-size.ts";
import type { RaftState } from "./raft-state.ts";
import type { HardState, Ready, SoftState } from "./types.ts";

export class ReadyBuilder {
  readonly #state: RaftState;
  #softState: SoftState;
  /** The last hard state returned to the driver. `#durableHardState` is the last one that it had to sync. */
  #hardState: HardState;
  #durableHardState: HardState;
  #pending: Ready | undefined;

  constructor(state: RaftState) {
    this.#state = state;
    this.#softState = getSoftState(state);
    this.#hardState = getHardState(state);
    this.#durableHardState = this.#hardState;
  }

  get hasReady(): boolean {
    if (this.#pending) return false;
    const { log, outbox, readStates, role, leader } = this.#state;
    if (outbox.length > 0 || readStates.length > 0 || log.hasUnapplied) return true;
    if (!log.tail.isEmpty || log.tail.snapshot) return true;
    return (
      role !== this.#softState.role ||
      leader !== this.#softState.leader ||
      !isSame(this.#hardState, getHardState(this.#state))
    );
  }

  build(): Ready {
    if (this.#pending)
      throw new AgentmaticError(
        "FailedPrecondition",
        "ready() was called twice. Call advance() after processing each Ready.",
      );
    const state = this.#state;
    const { tail } = state.log;
    // Adopt the snapshot's configuration only now. Earlier, membership changes from the previous `Ready` could have
    // overwritten it.
    if (tail.snapshot) state.configure(tail.snapshot.conf);
    const soft = getSoftState(state);
    const hard = getHardState(state);
    const entries = tail.all();
    const isVoteNew = hard.term !== this.#durableHardState.term || hard.vote !== this.#durableHardState.vote;
    const mustSync = isVoteNew || entries.length > 0 || tail.snapshot !== undefined;
    // Every synced write must include the current commit index. A member whose log has a membership change must know
    // after a crash that the previous change is committed (see `hasUnappliedChange`).
    const isHardNew = !isSame(hard, mustSync ? this.#durableHardState : this.#hardState);
    const ready: Ready = {
      entries,
      committed: state.log.unapplied(state.settings.committedBytesMax),
      messages: state.outbox,
      readStates: state.readStates,
      mustSync,
      ...((soft.role !== this.#softState.role || soft.leader !== this.#softState.leader) && { softState: soft }),
      ...(isHardNew && { hardState: hard }),
      ...(tail.snapshot && { snapshot: tail.snapshot }),
    };
    state.outbox = [];
    state.forwardedBytes = 0;
    state.reads.closeRound();
    state.readStates = [];
    this.#softState = soft;
    this.#hardState = hard;
    if (mustSync) this.#durableHardState = hard;
    this.#pending = ready;
    return ready;
  }

  advance(): void {
    const ready = this.#pending;
    if (!ready)
      throw new AgentmaticError(
        "FailedPrecondition",
        "advance() was called without a pending Ready. Call ready() first.",
      );
    this.#pending = undefined;
    const state = this.#state;
    const { log } = state;
    const { snapshot, entries, committed } = ready;
    log.tail.markStored(entries);
    if (snapshot) {
      log.tail.snapshotStored(snapshot);
      log.appliedTo(snapshot.index);
    }
    log.appliedTo(committed.at(-1)?.index ?? 0);
    const bytes = committed.reduce((sum, entry) => sum + payloadBytes(entry), 0);
    state.uncommittedBytes = Math.max(state.uncommittedBytes - bytes, 0);
  }
}

function getSoftState({ leader, role }: RaftState): SoftState {
  return { leader, role };
}

function getHardState({ term, vote, log }: RaftState): HardState {
  return { term, vote, commit: log.commit };
}

function isSame(a: HardState, b: HardState): boolean {
  return a.term === b.term && a.vote === b.vote && a.commit === b.commit;
}
