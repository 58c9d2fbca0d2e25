/** Applies committed Raft entries to the ownership state and notifies this process of the results. */

import type { PeerProcess } from "../../../run/peer-ownership-interface.ts";
import type { ConfChange, MemberId } from "../../raft/types.ts";
import type { StateMachine } from "../raft-driver.ts";
import { type ChangePayload, decodeChangePayload } from "./membership-change-payload.ts";
import { type Batch, decodeBatch } from "./ownership-commands.ts";
import type { BatchOutcome, OwnershipState, ProcessState } from "./ownership-state.ts";
import { decodeState, encodeState } from "./snapshot-codec.ts";

export interface StateMachineListener {
  /** Called after a batch from any member was applied. */
  onApplied(batch: Batch, outcome: BatchOutcome): void;
  /** Called when processes have departed or runs were reassigned. */
  onMoved(moved: Pick<BatchOutcome, "departed" | "taken">): void;
  /** Called for each committed membership change. `isApplied` is false if an earlier change made it obsolete. */
  onChange(token: string | undefined, isApplied: boolean): void;
  /** Called after a snapshot replaced the whole state. */
  onRestored(): void;
}

const noChange: ConfChange = { transition: "auto", steps: [] };

export class OwnershipStateMachine implements StateMachine {
  readonly #listener: StateMachineListener;
  #state: OwnershipState;

  constructor(state: OwnershipState, listener: StateMachineListener) {
    this.#state = state;
    this.#listener = listener;
  }

  get state(): OwnershipState {
    return this.#state;
  }

  apply(data: Uint8Array): void {
    const batch = decodeBatch(data);
    const outcome = this.#state.apply(batch);
    if (!outcome) return;
    this.#listener.onApplied(batch, outcome);
    this.#notifyMoved(outcome);
  }

  change(change: ConfChange): ConfChange {
    const request = change.context && decodeChangePayload(change.context);
    const isApplied = isChangeApplicable(this.#state, change, request);
    if (isApplied) {
      for (const { type, id } of change.steps) {
        if (type === "add-learner") this.#state.addMember(id, request?.address ?? "");
        if (type === "remove") this.#notifyMoved(this.#state.removeMember(id));
      }
    }
    this.#listener.onChange(request?.token, isApplied);
    return isApplied ? change : noChange;
  }

  save(): Uint8Array {
    return encodeState(this.#state);
  }

  restore(data: Uint8Array): void {
    const before = this.#state;
    this.#state = decodeState(data);
    this.#notifyMoved(diffStates(before, this.#state));
    this.#listener.onRestored();
  }

  #notifyMoved(moved: Pick<BatchOutcome, "departed" | "taken">): void {
    if (moved.departed.length > 0 || moved.taken.size > 0) this.#listener.onMoved(moved);
  }
}

/** Derives the departures and reassignments that a member missed because it received a snapshot instead of entries. */
function diffStates(before: OwnershipState, after: OwnershipState): Pick<BatchOutcome, "departed" | "taken"> {
  const liveIds = new Set([...after.members.values()].map(({ owner }) => owner?.coordinatorId));
  const departed = [...before.members.values()]
    .map(({ owner }) => owner)
    .filter((owner): owner is ProcessState => owner !== undefined && !liveIds.has(owner.coordinatorId))
    .map(({ coordinatorId, workerId }): PeerProcess => ({ coordinatorId, workerId }));
  const taken = new Map<string, string[]>();
  for (const [runId, { coordinator }] of after.runs) {
    if (!coordinator || before.runs.get(runId)?.coordinator?.coordinatorId === coordinator.coordinatorId) continue;
    const runs = taken.get(coordinator.coordinatorId);
    if (runs) runs.push(runId);
    else taken.set(coordinator.coordinatorId, [runId]);
  }
  return { departed, taken };
}

/** Returns false if an earlier log entry made the change obsolete. Every member computes the same result. */
function isChangeApplicable(state: OwnershipState, { steps }: ConfChange, request: ChangePayload | undefined): boolean {
  return steps.every(({ type, id }) => {
    if (type === "add-learner") return request !== undefined && isNewMember(state, id, request.address);
    return state.members.has(id);
  });
}

function isNewMember(state: OwnershipState, id: MemberId, address: string): boolean {
  return id > state.lastMemberId && [...state.members.values()].every((member) => member.address !== address);
}
