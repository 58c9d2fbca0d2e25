/**
 * The replicated record of which process owns each run. It must be deterministic, including iteration order, so it
 * never depends on time, randomness or the local member.
 */

import type { Assignment, PeerProcess } from "../../../run/peer-ownership-interface.ts";
import type { MemberId } from "../../raft/types.ts";
import type { Batch, EnteringProcess, OwnershipCommand } from "./ownership-commands.ts";

/** The limit on unfinished runs. Further runs are rejected. */
export const maxRuns = 1_000_000;

export interface MemberState {
  readonly id: MemberId;
  readonly address: string;
  /** With `seq`, identifies the last batch applied from this member. */
  boot: number;
  seq: number;
  owner: ProcessState | undefined;
}

export interface ProcessState extends EnteringProcess {
  readonly member: MemberId;
  /** The member's boot count when this process registered. */
  readonly boot: number;
  /** The number of runs that this process coordinates. */
  runs: number;
}

export interface RunOwnership {
  /** Undefined while no process is available to coordinate the run. */
  coordinator: ProcessState | undefined;
  /** 0 before the first assignment. */
  attempt: number;
  workerId: string;
  epoch: number;
}

export type CommandResult =
  | { readonly type: "done" }
  | { readonly type: "assigned"; readonly assignment: Assignment }
  /** `gone` means that the proposing process is no longer registered. */
  | { readonly type: "refused"; readonly reason: "stale" | "gone" | "full" };

export interface BatchOutcome {
  /** One result per command, in order. */
  readonly answers: readonly CommandResult[];
  readonly departed: readonly PeerProcess[];
  /** The IDs of reassigned runs, keyed by their new coordinator. */
  readonly taken: ReadonlyMap<string, readonly string[]>;
}

const done: CommandResult = { type: "done" };
const refused = (reason: "stale" | "gone" | "full"): CommandResult => ({ type: "refused", reason });

export class OwnershipState {
  readonly members: Map<MemberId, MemberState> = new Map();
  readonly runs: Map<string, RunOwnership> = new Map();
  /** The highest member ID ever assigned. IDs are never reused. */
  lastMemberId: MemberId = 0;
  /** The most recently issued fencing epoch. */
  epoch = 0;
  #departed: PeerProcess[] = [];
  #taken: Map<string, string[]> = new Map();

  /** Applies a batch. Returns undefined if it is a duplicate or its sender is not a member. */
  apply(batch: Batch): BatchOutcome | undefined {
    const member = this.members.get(batch.member);
    if (!member || !isNewBatch(member, batch)) return undefined;
    member.boot = batch.boot;
    member.seq = batch.seq;
    const answers = batch.commands.map((command) => this.#applyCommand(member, command));
    return { answers, ...this.#takeChanges() };
  }

  /** Reconstructs the result of a command whose effect arrived in a snapshot instead of a log entry. */
  reconstructResult(memberId: MemberId, command: OwnershipCommand): CommandResult {
    const owner = this.members.get(memberId)?.owner;
    if (command.type === "enter") {
      return owner?.coordinatorId === command.owner.coordinatorId ? done : refused("gone");
    }
    if (command.type !== "assign") return done;
    const run = this.runs.get(command.runId);
    if (!run || run.attempt !== command.attempt) return refused("stale");
    return assigned(command.runId, run);
  }

  addMember(id: MemberId, address: string): void {
    this.members.set(id, { id, address, boot: 0, seq: 0, owner: undefined });
    this.lastMemberId = Math.max(this.lastMemberId, id);
  }

  removeMember(id: MemberId): Pick<BatchOutcome, "departed" | "taken"> {
    const member = this.members.get(id);
    this.members.delete(id);
    if (member?.owner) this.#retireProcess(member.owner);
    return this.#takeChanges();
  }

  #takeChanges(): Pick<BatchOutcome, "departed" | "taken"> {
    const changes = { departed: this.#departed, taken: this.#taken };
    if (this.#departed.length > 0) this.#departed = [];
    if (this.#taken.size > 0) this.#taken = new Map();
    return changes;
  }

  #applyCommand(member: MemberState, command: OwnershipCommand): CommandResult {
    switch (command.type) {
      case "enter":
        return this.#enter(member, command.owner);
      case "leave":
        if (member.owner) this.#leave(member);
        return done;
      case "gone": {
        const departed = [...this.members.values()].find(({ owner }) => owner?.coordinatorId === command.coordinatorId);
        if (departed) this.#leave(departed);
        return done;
      }
      case "admit":
        return member.owner ? this.#admit(member.owner, command.runId) : refused("gone");
      case "assign":
        return member.owner ? this.#assign(member.owner, command) : refused("gone");
      case "finish": {
        const run = this.runs.get(command.runId);
        if (run?.coordinator) run.coordinator.runs--;
        this.runs.delete(command.runId);
        return done;
      }
    }
  }

  #enter(member: MemberState, owner: EnteringProcess): CommandResult {
    const before = member.owner;
    if (before?.coordinatorId === owner.coordinatorId) return done;
    member.owner = { ...owner, member: member.id, boot: member.boot, runs: 0 };
    // The new process is registered first, so that it receives a share of its predecessor's runs.
    if (before) this.#retireProcess(before);
    else this.#reassignRuns(undefined);
    return done;
  }

  #leave(member: MemberState): void {
    const { owner } = member;
    member.owner = undefined;
    if (owner) this.#retireProcess(owner);
  }

  #retireProcess(owner: ProcessState): void {
    this.#departed.push({ coordinatorId: owner.coordinatorId, workerId: owner.workerId });
    this.#reassignRuns(owner);
  }

  /** Reassigns the runs of `from`, or the unowned runs if it is undefined, to the least loaded processes. */
  #reassignRuns(from: ProcessState | undefined): void {
    if (from?.runs === 0) return;
    const liveProcesses = [...this.members.values()].flatMap(({ owner }) => owner ?? []);
    for (const [runId, run] of this.runs) {
      if (run.coordinator !== from) continue;
      run.coordinator = undefined;
      const [first, ...others] = liveProcesses;
      if (!first) continue;
      const to = others.reduce((least, owner) => (owner.runs < least.runs ? owner : least), first);
      this.#transferRun(runId, run, to);
    }
  }

  #transferRun(runId: string, run: RunOwnership, to: ProcessState): void {
    run.coordinator = to;
    to.runs++;
    const taken = this.#taken.get(to.coordinatorId);
    if (taken) taken.push(runId);
    else this.#taken.set(to.coordinatorId, [runId]);
  }

  #admit(owner: ProcessState, runId: string): CommandResult {
    // A repeated admission, such as a client retry on another peer, keeps the current owner.
    if (this.runs.get(runId)?.coordinator) return done;
    return this.#setCoordinator(owner, runId) ? done : refused("full");
  }

  /** Makes `owner` the run's coordinator. Returns undefined if a new run would exceed `maxRuns`. */
  #setCoordinator(owner: ProcessState, runId: string): RunOwnership | undefined {
    let run = this.runs.get(runId);
    if (run?.coordinator === owner) return run;
    if (run?.coordinator) run.coordinator.runs--;
    if (!run) {
      if (this.runs.size >= maxRuns) return undefined;
      run = { coordinator: owner, attempt: 0, workerId: "", epoch: 0 };
      this.runs.set(runId, run);
    }
    run.coordinator = owner;
    owner.runs++;
    return run;
  }

  #assign(
    owner: ProcessState,
    { runId, attempt, workerId }: OwnershipCommand & { readonly type: "assign" },
  ): CommandResult {
    const existing = this.runs.get(runId);
    if (existing && existing.attempt > attempt) return refused("stale");
    if (existing && existing.attempt === attempt && existing.coordinator) {
      // The run's coordinator may choose another worker, for example after a rejection. Others get the existing
      // assignment.
      if (existing.coordinator !== owner || existing.workerId === workerId) return assigned(runId, existing);
    }
    const run = this.#setCoordinator(owner, runId);
    if (!run) return refused("full");
    run.attempt = attempt;
    run.workerId = workerId;
    run.epoch = ++this.epoch;
    return assigned(runId, run);
  }
}

function isNewBatch(member: MemberState, { boot, seq }: Batch): boolean {
  return boot === member.boot ? seq > member.seq : boot > member.boot;
}

function assigned(runId: string, { attempt, workerId, coordinator, epoch }: RunOwnership): CommandResult {
  const coordinatorId = coordinator?.coordinatorId ?? "";
  return { type: "assigned", assignment: { runId, attempt, workerId, coordinatorId, epoch } };
}
