/** A bootstrapped member. It wires the Raft driver to the network and, while it leads, monitors the other members. */
import type { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../util/backoff.ts";
import { type MemberId, none, type SoftState } from "../raft/types.ts";
import type { PeerLoad } from "./admin-api-types.ts";
import type { ConsensusOutageTracker } from "./consensus-outage-tracker.ts";
import type { DiskLog, RecoveredLog } from "./log/disk-log.ts";
import { FailureDetector } from "./membership/failure-detector.ts";
import type { JoinGuard } from "./membership/join-guard.ts";
import { MembershipManager } from "./membership/membership-manager.ts";
import type { Hello, PeerDialer } from "./peer-protocol-types.ts";
import type { Proposer } from "./proposer.ts";
import { RaftDriver, type Timing } from "./raft-driver.ts";
import type { OwnershipStateMachine } from "./state/ownership-state-machine.ts";
import { PeerNetwork } from "./transport/peer-network.ts";

export const noLeaderProblem: string = "the cluster has no leader, or this peer cannot reach it";
export const unreachableLeaderProblem: string = "this peer receives messages from the leader but cannot connect to it";

export interface RunningRaftMemberOptions {
  readonly hello: Hello;
  readonly log: DiskLog;
  readonly stored: RecoveredLog;
  readonly stateMachine: OwnershipStateMachine;
  readonly proposer: Proposer;
  readonly joinGuard: JoinGuard;
  readonly health: ConsensusOutageTracker;
  readonly timing: Timing;
  readonly snapshotBytes: number;
  readonly dial: PeerDialer;
  readonly ports: Ports;
  load(): PeerLoad;
  onFailure(error: AgentmaticError): void;
}

/** How often the leader checks for dead processes and for learners to promote. */
const checkIntervalMs = 250;
/** Members stagger their first campaigns by this interval, which equals one bootstrap round. */
const startupStaggerMs = 250;
/**
 * The delay before retrying an election. It exceeds a successful election, and doubles each time to allow for slow
 * machines.
 */
const electionBackoff: BackoffPolicy = { initialMs: 300, maxMs: 4_800, jitter: [1, 3] };

export class RunningRaftMember {
  readonly driver: RaftDriver;
  readonly network: PeerNetwork;
  readonly membership: MembershipManager;
  readonly #options: RunningRaftMemberOptions;
  readonly #failureDetector: FailureDetector;
  /** The last term in which this member was the leader. */
  #ledTerm = none;
  /** The number of consecutive elections without a winner. */
  #failedElections = 0;
  #cancelElection: () => void = () => {};
  #stopChecks: () => void = () => {};

  constructor(options: RunningRaftMemberOptions) {
    const { hello, log, stored, stateMachine, joinGuard, timing, snapshotBytes, dial, ports, onFailure } = options;
    this.#options = options;
    this.#failureDetector = new FailureDetector(ports);
    this.driver = new RaftDriver({
      id: hello.id,
      log,
      stored,
      stateMachine,
      timing,
      snapshotBytes,
      ports,
      send: (messages) => this.network.send(messages),
      onRole: (role) => this.#onRole(role),
      onFailure,
    });
    this.network = new PeerNetwork({
      joinGuard,
      failureDetector: this.#failureDetector,
      dial,
      ports,
      hello: () => hello,
      loads: () => this.#loads(),
      onMessage: (message) => this.driver.step(message),
      onDisconnect: (id) => this.#onDisconnect(id),
      onUnreachable: (id) => this.driver.unreachable(id),
      onConnectivityChange: (id) => {
        if (this.driver.status.leader === id) this.#updateHealth(id);
      },
      onSnapshot: (id, sent) => this.driver.snapshotSent(id, sent),
      onRejected: onFailure,
    });
    this.membership = new MembershipManager({
      driver: this.driver,
      ports,
      state: () => stateMachine.state,
      loads: () => new Map([...this.#failureDetector.loads(), [hello.id, options.load()]]),
    });
  }

  start(): void {
    this.syncConnections();
    this.driver.start();
    this.#scheduleCheck();
    // At startup, members campaign in turn instead of waiting for the election timeout. Pre-vote protects an existing
    // leader.
    const turn = this.driver.status.conf.voters.indexOf(this.#options.hello.id) + 1;
    this.#scheduleElection(turn * startupStaggerMs);
  }

  /** Opens and closes connections to match the current membership. */
  syncConnections(): void {
    const { members, lastMemberId } = this.#options.stateMachine.state;
    if (members.size === 0) return;
    this.network.setMembers(new Map([...members.values()].map(({ id, address }) => [id, address])), lastMemberId);
  }

  /** Tries to transfer leadership, then stops the member. */
  async close(): Promise<void> {
    await this.membership.resign().catch(() => {});
    this.stop();
    await this.driver.close();
  }

  stop(): void {
    this.#stopChecks();
    this.#cancelElection();
    this.network.close();
  }

  #onRole({ leader, role }: SoftState): void {
    const { health, proposer, hello, ports } = this.#options;
    this.#cancelElection();
    const { term } = this.driver.status;
    if (leader === none) {
      // This leader stepped down after losing its quorum. Followers may still receive from it, so reconnect to make
      // them start an election without waiting for the timeout.
      if (this.#ledTerm === term) {
        this.#ledTerm = none;
        this.network.reconnectAll();
      }
      health.setAfterGrace(noLeaderProblem);
      // A split vote is evident after one round trip, so retry before the election timeout.
      if (role !== "follower") {
        this.#scheduleElection(backoffDelayMs(electionBackoff, this.#failedElections++, ports.random));
      }
      return;
    }
    this.#failedElections = 0;
    this.#updateHealth(leader);
    proposer.leaderChanged();
    if (role !== "leader") return;
    ports.logger.log("info", "This peer became the Raft leader", { address: hello.address, term });
    this.#ledTerm = term;
    this.#failureDetector.restart();
  }

  /** Updates the health status. Proposals go to the leader, so a healthy peer needs an outbound connection to it. */
  #updateHealth(leader: MemberId): void {
    const { health, hello } = this.#options;
    if (leader === hello.id || this.network.isConnectedTo(leader)) health.set(undefined);
    else health.setAfterGrace(unreachableLeaderProblem);
  }

  #scheduleElection(delayMs: number): void {
    const { role: before } = this.driver.status;
    this.#cancelElection = this.#options.ports.timers.after(delayMs, () => {
      const { leader, role } = this.driver.status;
      // A changed role means that an election is progressing (a won pre-vote, for example) and waits for the disk.
      if (leader === none && role === before) this.driver.campaign();
    });
  }

  /** Starts an election as soon as the leader disconnects. If the leader is still alive, pre-vote keeps it in place. */
  #onDisconnect(id: MemberId): void {
    if (this.driver.status.leader === id) this.driver.leaderLost();
  }

  #scheduleCheck(): void {
    this.#stopChecks = this.#options.ports.timers.after(checkIntervalMs, () => {
      this.#scheduleCheck();
      if (this.driver.status.role !== "leader") return;
      const { stateMachine, hello, proposer, timing } = this.#options;
      for (const coordinatorId of this.#failureDetector.findDeadCoordinators(stateMachine.state, hello))
        proposer.submitInBackground({ type: "gone", coordinatorId });
      const checks = Math.ceil((timing.electionTicks * timing.tickMs) / checkIntervalMs);
      if (this.#failureDetector.hasLostQuorum(this.driver.status.conf, hello.id, checks)) {
        this.driver.stepDown();
        return;
      }
      this.membership.promoteLearners();
    });
  }

  #loads(): ReadonlyMap<MemberId, PeerLoad> {
    const { hello, load } = this.#options;
    const ownLoad = [hello.id, load()] as const;
    if (this.driver.status.role !== "leader") return new Map([ownLoad]);
    return new Map([...this.#failureDetector.loads(), ownLoad]);
  }
}
