import { MemoryLog } from "../../../../src/cluster/raft/log/memory-log.ts";
import type { ConfChangeStep, ConfState, MemberId, Snapshot } from "../../../../src/cluster/raft/types.ts";
import { Client, History } from "./client.ts";
import { InvariantChecker } from "./invariant-checker.ts";
import { type DriverSettings, Member, type SimContext } from "./member.ts";
import { Network, type NetworkConditions } from "./network.ts";
import type { Sim } from "./simulator.ts";
import { type Request, StateMachine } from "./state-machine.ts";

const placeholderRequest: Request = { id: 0, run: 0, op: "admit", attempt: 0, worker: 0 };

/**
 * The simulated members, and an operator that adds, replaces and removes them without permanently losing the quorum.
 */
export class Cluster {
  readonly sim: Sim;
  readonly context: SimContext;
  readonly network: Network;
  readonly checker: InvariantChecker = new InvariantChecker();
  readonly history: History = new History();
  readonly clients: Client[] = [];
  readonly members: Map<MemberId, Member> = new Map();
  readonly size: number;
  faultsStopped = false;

  constructor(sim: Sim, size: number, settings: DriverSettings, conditions: NetworkConditions) {
    this.sim = sim;
    this.size = size;
    this.network = new Network(
      sim,
      conditions,
      (message) => {
        const member = this.members.get(message.to);
        if (!member?.alive) return this.#report(message.from, message.to, message.type === "snapshot", false);
        member.receive(message);
        if (message.type === "snapshot") this.#report(message.from, message.to, true, true);
      },
      (message) => this.#report(message.from, message.to, message.type === "snapshot", false),
    );
    const requests = [placeholderRequest];
    const images = [new StateMachine()];
    this.context = {
      sim,
      network: this.network,
      checker: this.checker,
      settings,
      requests,
      images,
      onElected: () => {},
    };
    const ids = Array.from({ length: size }, (_, index) => index + 1);
    const conf: ConfState = { voters: ids, outgoing: [], learners: [], learnersNext: [], autoLeave: false };
    const start = new MemoryLog(conf).snapshot()!;
    this.checker.onBootstrap(start);
    for (const id of ids) this.#createMember(id, start).start();
  }

  #createMember(id: MemberId, start?: Snapshot): Member {
    const member = new Member(id, this.context, start);
    this.members.set(id, member);
    return member;
  }

  /**
   * Reports delivery to the sender as a transport would: always for snapshots, and sometimes for other lost messages.
   */
  #report(from: MemberId, to: MemberId, snapshot: boolean, arrived: boolean): void {
    const { sim } = this;
    if (!snapshot && !sim.chance(0.2)) return;
    this.members.get(from)?.withNodeAfter(sim.between(0, 100), (node) => {
      if (snapshot) node.reportSnapshot(to, arrived);
      else node.reportUnreachable(to);
    });
  }

  addClient(maxRetries: number): Client {
    const client = new Client(this.clients.length, this.context, this.history, () => this.alive, maxRetries);
    this.clients.push(client);
    return client;
  }

  get alive(): readonly Member[] {
    return [...this.members.values()].filter(({ alive }) => alive);
  }

  /** The live leader with the highest term. */
  get leader(): Member | undefined {
    const leaders = this.alive.filter(({ node }) => node.status().role === "leader");
    return leaders.sort((a, b) => b.node.status().term - a.node.status().term)[0];
  }

  /** Destroys a member permanently, unless that could leave the smallest configuration without a quorum. */
  destroyMember(member: Member): boolean {
    if ([...this.members.values()].filter(({ destroyed }) => destroyed).length >= Math.floor((this.size - 1) / 2))
      return false;
    member.crash(true);
    member.destroyed = true;
    this.sim.note(`${member.id} has lost its disk`);
    return true;
  }

  /** Returns a member outside the configuration. Otherwise a replacement could shrink the group. */
  #newcomer({ voters, outgoing, learners }: ConfState): MemberId {
    const members = [...voters, ...outgoing, ...learners];
    const waiting = this.alive.find(({ id, lastIndex }) => lastIndex === 0 && !members.includes(id));
    if (waiting) return waiting.id;
    const id = this.members.size + 1;
    this.#createMember(id).start();
    return id;
  }

  /** Proposes a random membership change, based on the leader's configuration. */
  reconfigure(): void {
    const { sim, leader } = this;
    if (!leader || leader.paused) return;
    const { voters, outgoing, learners } = leader.conf;
    const leaving = voters.find((id) => this.members.get(id)!.destroyed) ?? sim.pick(voters);
    const learner = learners.find((id) => !this.members.get(id)!.destroyed);
    const roll = sim.random();
    const isLarge = voters.length > this.size;
    if (outgoing.length > 0) this.#change(leader, []);
    else if (learner && roll < 0.4) this.#change(leader, [{ type: "add-voter", id: learner }]);
    else if (isLarge && (roll < 0.7 || voters.length > this.size + 1))
      this.#change(leader, [{ type: "remove", id: leaving }]);
    else if (learners.length > 1) this.#change(leader, [{ type: "remove", id: learners[0]! }]);
    else if (roll < 0.6) this.#change(leader, [{ type: "add-learner", id: this.#newcomer(leader.conf) }]);
    else if (roll < 0.8) this.#change(leader, [{ type: "add-voter", id: this.#newcomer(leader.conf) }]);
    else this.#replace(leader, leaving);
  }

  #replace(leader: Member, leaving: MemberId): void {
    const type = this.members.get(leaving)!.destroyed || this.sim.chance(0.5) ? "remove" : "add-learner";
    this.#change(leader, [
      { type: "add-voter", id: this.#newcomer(leader.conf) },
      { type, id: leaving },
    ]);
  }

  #change(leader: Member, steps: readonly ConfChangeStep[]): void {
    const transition = this.sim.pick(["auto", "auto", "joint-implicit", "joint-explicit"] as const);
    const refusal = leader.withNode((node) => node.proposeConfChange({ transition, steps }));
    this.sim.note(`${leader.id} proposes ${transition} ${JSON.stringify(steps)}: ${refusal ?? "accepted"}`);
  }

  /** Leaves any joint configuration and removes destroyed members, one step per call. Returns true when done. */
  settleMembership(): boolean {
    const { leader } = this;
    if (!leader) return false;
    const { voters, outgoing, learners } = leader.conf;
    const destroyedId = [...voters, ...learners].find((id) => this.members.get(id)!.destroyed);
    if (outgoing.length === 0 && destroyedId === undefined) return true;
    leader.withNode((node) =>
      node.proposeConfChange({
        transition: "auto",
        steps: outgoing.length > 0 || destroyedId === undefined ? [] : [{ type: "remove", id: destroyedId }],
      }),
    );
    return false;
  }
}
