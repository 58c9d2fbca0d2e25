import type { MemberId } from "../../../../src/cluster/raft/types.ts";
import type { Cluster } from "./cluster.ts";
import type { Member } from "./member.ts";

/** Some seeds disrupt each new leader within this time, when its entries are only partly replicated. */
const shortLeadershipMs = 300;

type Fault = (cluster: Cluster, member: Member, others: readonly MemberId[]) => void;

/** Each fault receives a target member, biased towards the leader, and a random subset of the others. */
const faults: Readonly<Record<string, Fault>> = {
  partition: ({ network, sim, members }, { id }, others) => {
    const side = [id, ...others];
    const otherSide = [...members.keys()].filter((other) => !side.includes(other));
    const forMs = sim.between(100, 4_000);
    network.cut(side, otherSide, forMs);
    network.cut(otherSide, side, forMs);
  },
  "one-way partition": ({ network, sim }, { id }, others) => {
    if (sim.chance(0.5)) network.cut([id], others, sim.between(100, 4_000));
    else network.cut(others, [id], sim.between(100, 4_000));
  },
  /** Two members cannot reach each other, but both reach the rest. */
  "partial partition": ({ network, sim }, { id }, others) => {
    const forMs = sim.between(100, 4_000);
    network.cut([id], others.slice(0, 1), forMs);
    network.cut(others.slice(0, 1), [id], forMs);
  },
  /** Clogs members one by one and unclogs them in a different order, like FoundationDB's swizzle. */
  swizzle: (cluster, { id }, others) => {
    const { network, sim } = cluster;
    for (const target of [id, ...others]) {
      sim.after(sim.between(0, 1_000), () => !cluster.faultsStopped && network.clog(target));
      sim.after(sim.between(1_000, 4_000), () => network.unclog(target));
    }
  },
  crash: ({ sim }, member) => {
    member.crash(sim.chance(0.7));
    sim.after(sim.between(0, 3_000), () => member.revive());
  },
  "power cut": ({ sim, alive }) => {
    for (const member of alive) {
      member.crash(true);
      sim.after(sim.between(0, 1_000), () => member.revive());
    }
  },
  pause: ({ sim }, member) => {
    member.pause();
    sim.after(sim.between(10, sim.chance(0.3) ? 10_000 : 1_500), () => member.resume());
  },
  stall: ({ sim }, member) => {
    member.stalledUntilMs = sim.nowMs + sim.between(50, 3_000);
  },
  "lost disk": (cluster, member) => {
    cluster.destroyMember(member);
  },
  /** Proposes several changes, some before the previous one has been applied. */
  membership: (cluster) => {
    const { sim } = cluster;
    for (let count = sim.randomInt(6); count >= 0; count--) {
      sim.after(sim.between(0, 600), () => !cluster.faultsStopped && cluster.reconfigure());
    }
  },
  transfer: (_cluster, member, [to]) => {
    if (to !== undefined) member.withNodeAfter(0, (node) => node.transferLeadership(to));
  },
  election: (_cluster, member) => {
    member.withNodeAfter(0, (node) => node.campaign());
  },
  "reset connection": ({ alive, sim }) => {
    for (const member of alive) if (sim.chance(0.5)) member.withNodeAfter(0, (node) => node.leaderLost());
  },
};

/** Each seed enables only some kinds of fault (swarm testing), because many states are unreachable with all of them. */
export function injectFaults(cluster: Cluster, untilMs: number): void {
  const { sim, context } = cluster;
  const all = Object.keys(faults);
  const kinds = Array.from({ length: 1 + sim.randomInt(6) }, () => sim.pick(all));
  const maxIntervalMs = sim.pick([100, 400, 1_500]);
  const disruptsLeaders = sim.chance(0.3);
  const reader = cluster.addClient(1);
  context.onElected = (leader) => {
    // A new leader is the most likely to serve a stale read.
    reader.read(1 + sim.randomInt(cluster.history.runs), leader);
    if (disruptsLeaders) sim.after(sim.between(0, shortLeadershipMs), () => inject(leader));
  };
  const inject = (member: Member, kind = sim.pick(["crash", "partition", "pause"])) => {
    if (cluster.faultsStopped) return;
    const others = [...cluster.members.keys()].filter((id) => id !== member.id && sim.chance(0.5));
    sim.note(`${kind}: ${member.id}, ${others}`);
    faults[kind]!(cluster, member, others);
  };
  const next = () => {
    if (sim.nowMs >= untilMs) return;
    sim.after(sim.between(0, maxIntervalMs), next);
    const member = (sim.chance(0.4) ? cluster.leader : undefined) ?? sim.pick(cluster.alive);
    if (member) inject(member, sim.pick(kinds));
  };
  next();
}
