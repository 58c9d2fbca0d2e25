/** One member of a Raft group as a pure state machine. Its driver provides the clock, the disk and the network. */
import { invalid } from "../../errors.ts";
import { campaign, handleLeaderLost, tickElection } from "./election.ts";
import { reconfigure, tickLeader } from "./leader.ts";
import { beginTransfer } from "./leadership-transfer.ts";
import { RaftLog } from "./log/raft-log.ts";
import { applyChange } from "./membership-change.ts";
import { step } from "./message-dispatch.ts";
import { acceptProposals, forwardProposal, maybeLeaveJoint } from "./proposal-handlers.ts";
import type { RaftMachine } from "./raft-node-interface.ts";
import { RaftState } from "./raft-state.ts";
import { requestRead } from "./reads/read-index.ts";
import { ReadyBuilder } from "./ready-builder.ts";
import { resolveSettings } from "./settings.ts";
import {
  type ConfChange,
  type ConfState,
  type MemberId,
  type Message,
  none,
  type Proposal,
  type RaftOptions,
  type Ready,
  type Refusal,
  type Status,
} from "./types.ts";
import { validateChange } from "./validate-message.ts";

/**
 * A Raft member. Feed it ticks, messages and proposals, then process each `Ready`.
 *
 * @throws `InvalidArgument` for invalid options; `DataLoss` if the stored log ends before its commit index.
 */
export class RaftNode implements RaftMachine {
  readonly #state: RaftState;
  readonly #readyBuilder: ReadyBuilder;

  constructor(options: RaftOptions) {
    const { hardState, conf } = options.storage.initialState();
    if (conf.voters.length > 0 && options.storage.firstIndex() === 1) {
      throw invalid(
        "storage",
        "the initial membership must be in a snapshot so that later members can receive it; use new MemoryLog(conf)",
      );
    }
    const applied = options.applied ?? options.storage.snapshot()?.index ?? 0;
    const log = new RaftLog(options.storage, hardState.commit, applied);
    this.#state = new RaftState(resolveSettings(options), log, hardState.term, hardState.vote, conf);
    this.#readyBuilder = new ReadyBuilder(this.#state);
  }

  tick(): void {
    if (this.#state.role === "leader") tickLeader(this.#state);
    else tickElection(this.#state);
  }

  campaign(): void {
    campaign(this.#state);
  }

  step(message: Message): void {
    step(this.#state, message);
  }

  propose(data: Uint8Array): Refusal | undefined {
    return this.#propose({ type: "normal", data });
  }

  proposeConfChange(change: ConfChange): Refusal | undefined {
    validateChange(change);
    return this.#propose({ type: "conf-change", change });
  }

  #propose(proposal: Proposal): Refusal | undefined {
    const state = this.#state;
    if (state.role === "leader") return acceptProposals(state, [proposal]);
    if (state.leader === none) return state.replicas.has(state.id) ? "no-leader" : "not-a-member";
    return forwardProposal(state, proposal);
  }

  applyConfChange(change: ConfChange): ConfState {
    reconfigure(this.#state, applyChange(this.#state.conf, change));
    return this.#state.conf;
  }

  readIndex(context: string): Refusal | undefined {
    const state = this.#state;
    if (state.role === "leader") return requestRead(state, { from: state.id, context }) ? undefined : "too-much";
    if (state.leader === none) return "no-leader";
    state.send(state.leader, { type: "read-index", context });
    return undefined;
  }

  transferLeadership(to: MemberId): void {
    const state = this.#state;
    if (state.role === "leader") beginTransfer(state, to);
    else if (state.leader !== none) state.send(state.leader, { type: "transfer-leader", target: to });
  }

  reportUnreachable(id: MemberId): void {
    const replica = this.#state.replicas.get(id);
    // Pipelined messages were probably lost, so fall back to probing.
    if (this.#state.role === "leader" && replica?.state === "replicate") replica.becomeProbe();
  }

  reportSnapshot(id: MemberId, arrived: boolean): void {
    const replica = this.#state.replicas.get(id);
    if (this.#state.role === "leader" && replica?.state === "snapshot") replica.snapshotSent(arrived);
  }

  leaderLost(): void {
    handleLeaderLost(this.#state);
  }

  stepDown(): void {
    if (this.#state.role === "leader") this.#state.becomeFollower(this.#state.term, none);
  }

  hasReady(): boolean {
    return this.#readyBuilder.hasReady;
  }

  ready(): Ready {
    return this.#readyBuilder.build();
  }

  advance(): void {
    this.#readyBuilder.advance();
    maybeLeaveJoint(this.#state);
  }

  status(): Status {
    const { id, term, vote, leader, role, log, conf, transferee, replicas } = this.#state;
    const { commit, applied, lastIndex } = log;
    const progress = role === "leader" ? [...replicas.values()].map((replica) => replica.progress) : [];
    return { id, term, vote, commit, leader, role, applied, lastIndex, conf, transferee, progress };
  }
}
