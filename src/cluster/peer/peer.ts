/** The lifecycle of a peer: opens its data directory, bootstraps on the first start, and then runs as a Raft member. */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { Ownership } from "../../run/peer-ownership-interface.ts";
import { type MemberId, none } from "../raft/types.ts";
import type { PeerLoad, PeerMember, PeerStatus, RemoveOptions } from "./admin-api-types.ts";
import { ConsensusOutageTracker } from "./consensus-outage-tracker.ts";
import { DiskLog, type LogSizes, type RecoveredLog } from "./log/disk-log.ts";
import type { DataDirectory } from "./log/file-system-interface.ts";
import { type BindStoreOptions, bindStoreToCluster } from "./membership/bind-store-to-cluster.ts";
import {
  bootstrapIdentity,
  createInitialSnapshot,
  type InitialCluster,
  initialHardState,
} from "./membership/bootstrap.ts";
import { JoinGuard } from "./membership/join-guard.ts";
import { MemberIdentity } from "./membership/member-identity.ts";
import type { Introduction, IntroductionReply, PeerDialer, PeerEndpoint, PeerFrame } from "./peer-protocol-types.ts";
import { Proposer } from "./proposer.ts";
import type { Timing } from "./raft-driver.ts";
import { RaftOwnership } from "./raft-ownership.ts";
import { RunningRaftMember } from "./running-raft-member.ts";
import { OwnershipState } from "./state/ownership-state.ts";
import { OwnershipStateMachine } from "./state/ownership-state-machine.ts";
import { decodeState } from "./state/snapshot-codec.ts";

export interface PeerCoreOptions {
  /** This peer's address, exactly as given in the peer list or to `peers add`. */
  readonly address: string;
  readonly initialCluster: InitialCluster;
  readonly zone: string;
  readonly region: string;
  readonly folder: DataDirectory;
  readonly timing: Timing;
  readonly sizes: LogSizes;
  readonly dial: PeerDialer;
  /** The document API of the store that holds the cluster's runs. */
  readonly documents: BindStoreOptions["documents"];
  /** Lets a new cluster take over a store that another cluster owns. */
  readonly newCluster: boolean;
  readonly ports: Ports;
  load(): PeerLoad;
}

export class Peer implements PeerEndpoint {
  readonly ownership: Ownership;
  /** Resolves if the peer stops on a fatal error, such as a full disk or rejection by the cluster. */
  readonly failure: Promise<AgentmaticError>;
  readonly #options: PeerCoreOptions;
  readonly #identity: MemberIdentity;
  readonly #log: DiskLog;
  readonly #health: ConsensusOutageTracker;
  readonly #proposer: Proposer;
  readonly #stateMachine: OwnershipStateMachine;
  readonly #joinGuard: JoinGuard;
  readonly #closing: AbortController = new AbortController();
  readonly #starting: Promise<void>;
  #member: RunningRaftMember | undefined;
  #fail: (error: AgentmaticError) => void = () => {};

  /**
   * Opens the data directory and starts the peer in the background. Throws `FailedPrecondition` if the directory
   * belongs to another peer, and `DataLoss` if it is corrupt.
   */
  static async open(options: PeerCoreOptions): Promise<Peer> {
    const { address, initialCluster, zone, folder, ports } = options;
    const [id = none] = [...initialCluster.members].find(([, known]) => known === address) ?? [];
    try {
      const identity = await MemberIdentity.open(folder, { cluster: initialCluster.cluster, zone, address, id }, ports);
      const { log, stored } = await DiskLog.open(folder, ports.logger, options.sizes);
      return new Peer(options, identity, log, stored);
    } catch (thrown) {
      await folder.close();
      throw thrown;
    }
  }

  private constructor(options: PeerCoreOptions, identity: MemberIdentity, log: DiskLog, stored: RecoveredLog) {
    const { ports, initialCluster, region } = options;
    this.#options = options;
    this.#identity = identity;
    this.#log = log;
    this.#health = new ConsensusOutageTracker(ports);
    this.failure = new Promise((resolve) => {
      this.#fail = resolve;
    });
    this.#proposer = new Proposer({
      ports,
      source: () => this.#identity.hello,
      propose: (data) => (this.#member ? this.#member.driver.propose(data) : "no-leader"),
    });
    const ownership = new RaftOwnership(this.#proposer, this.#health, region, ports.logger);
    this.ownership = ownership;
    this.#stateMachine = new OwnershipStateMachine(
      stored.snapshot ? decodeState(stored.snapshot.data) : new OwnershipState(),
      {
        onApplied: (batch, outcome) => this.#proposer.onApplied(batch, outcome),
        onMoved: (moved) => ownership.onRunsMoved(moved),
        onChange: (token, isApplied) => this.#onChange(token, isApplied),
        onRestored: () => this.#onRestored(),
      },
    );
    this.#joinGuard = new JoinGuard(identity, initialCluster, () => this.#stateMachine.state);
    this.#starting = this.#start(stored).catch((thrown) => this.#onFailure(AgentmaticError.from(thrown)));
  }

  get status(): PeerStatus {
    const { id, address } = this.#identity.hello;
    const { problem } = this.#health;
    const { members, runs } = this.#stateMachine.state;
    const status = this.#member?.driver.status;
    const { role = "follower", term = 0, commit = 0, applied = 0 } = status ?? {};
    const leader = status?.leader === id ? address : members.get(status?.leader ?? none)?.address;
    return { id, role, leader, term, commit, applied, runs: runs.size, problem };
  }

  /** The replicated state as applied on this member, which may lag behind the leader. */
  get state(): OwnershipState {
    return this.#stateMachine.state;
  }

  meet(introduction: Introduction): Promise<IntroductionReply> {
    return this.#joinGuard.handleIntroduction(introduction);
  }

  exchange(frames: AsyncIterable<PeerFrame>): AsyncIterable<MemberId> {
    return this.#requireMember().network.accept(frames);
  }

  async members(): Promise<readonly PeerMember[]> {
    return await this.#requireMember().membership.members();
  }

  async add(address: string, signal?: AbortSignal): Promise<void> {
    await this.#requireMember().membership.add(address, signal);
  }

  async remove(address: string, options?: RemoveOptions, signal?: AbortSignal): Promise<void> {
    await this.#requireMember().membership.remove(address, options, signal);
  }

  async transfer(address: string, signal?: AbortSignal): Promise<void> {
    await this.#requireMember().membership.transfer(address, signal);
  }

  async close(): Promise<void> {
    this.#closing.abort(new AgentmaticError("Unavailable", "This peer is shutting down. Retry on another peer."));
    await this.#starting;
    if (this.#member) await this.#member.close();
    else await this.#log.close();
    this.#proposer.close(new AgentmaticError("Unavailable", "This peer has stopped. Retry on another peer."));
  }

  #requireMember(): RunningRaftMember {
    if (this.#member) return this.#member;
    throw new AgentmaticError("Unavailable", this.#health.problem ?? "This peer has stopped. Retry on another peer.", {
      retryAfterMs: 1000,
    });
  }

  async #start(stored: RecoveredLog): Promise<void> {
    const initialLog = this.#identity.isActive ? stored : await this.#bootstrap();
    if (!initialLog) return;
    const { timing, sizes, dial, ports, load } = this.#options;
    this.#member = new RunningRaftMember({
      hello: this.#identity.hello,
      log: this.#log,
      stored: initialLog,
      stateMachine: this.#stateMachine,
      proposer: this.#proposer,
      joinGuard: this.#joinGuard,
      health: this.#health,
      timing,
      snapshotBytes: sizes.snapshotBytes,
      dial,
      ports,
      load,
      onFailure: (error) => this.#onFailure(error),
    });
    this.#member.start();
  }

  /** Bootstraps a new data directory. Returns undefined if the peer is closed first. */
  async #bootstrap(): Promise<RecoveredLog | undefined> {
    const { initialCluster, dial, ports, documents, newCluster } = this.#options;
    const { signal } = this.#closing;
    const introduction = this.#identity.hello;
    const onProblem = (problem: string) => this.#health.set(problem);
    try {
      const assigned = await bootstrapIdentity({ initialCluster, introduction, dial, ports, signal, onProblem });
      const isInitialMember = assigned.cluster === initialCluster.cluster && assigned.id === introduction.id;
      const snapshot = isInitialMember ? createInitialSnapshot(initialCluster) : undefined;
      if (snapshot) {
        await bindStoreToCluster(initialCluster.cluster, { documents, newCluster, ports, signal, onProblem });
        await this.#log.install(snapshot, initialHardState, []);
        this.#stateMachine.restore(snapshot.data);
      }
      // Activate last, so that bootstrapping restarts after a crash at any earlier point.
      await this.#identity.activate(assigned);
      return { hardState: snapshot ? initialHardState : { term: 0, vote: none, commit: 0 }, snapshot, entries: [] };
    } catch (thrown) {
      if (signal.aborted) return undefined;
      throw thrown;
    }
  }

  #onChange(token: string | undefined, isApplied: boolean): void {
    if (token !== undefined) this.#member?.membership.onChangeCommitted(token, isApplied);
    this.#member?.syncConnections();
  }

  #onRestored(): void {
    this.#member?.syncConnections();
    const { id } = this.#identity.hello;
    const { state } = this.#stateMachine;
    const member = state.members.get(id);
    if (member) this.#proposer.onSnapshotInstalled(member, (command) => state.reconstructResult(id, command));
  }

  #onFailure(error: AgentmaticError): void {
    this.#options.ports.logger.log("error", "This peer stopped participating in consensus after a fatal error", {
      error: error.message,
    });
    this.#member?.stop();
    this.#health.set(error.message);
    this.#proposer.close(new AgentmaticError("Unavailable", error.message));
    this.#fail(error);
  }
}
