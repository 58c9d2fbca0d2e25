import type { MemberId } from "../../../../src/raft/types.ts";
import type { Cluster } from "./cluster.ts";
import type { Member } from "./member.ts";

/** Some seeds disrupt each new leader within this time, when its entries are only partly replicated. */
const shortLeadershipMs = 300;

type Fault = (cluster: Cluster, member: Member, others: readonly MemberId[]) => void;

/** Each fault receives a target member, biased towards the leader, and a random subset of the others. */
const faults: Readonly<Record<string, Fault>> = {
  partition: ({ network, sim, members }, { id }, others) => {
    const here = [id, ...others];
    const there = [...members.keys()].filter((other) => !here.includes(other));
    const forMs = sim.between(100, 4_000);
    network.cut(here, there, forMs);
    network.cut(there, here, forMs);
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
    for (const one of [id, ...others]) {
      sim.after(sim.between(0, 1_000), () => !cluster.isCalm && network.clog(one));
      sim.after(sim.between(1_000, 4_000), () => network.unclog(one));
    }
  },
  crash: ({ sim }, member) => {
    member.die(sim.chance(0.7));
    sim.after(sim.between(0, 3_000), () => member.revive());
  },
  "power cut": ({ sim, alive }) => {
    for (const member of alive) {
      member.die(true);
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
    cluster.lose(member);
  },
  /** Proposes several changes, some before the previous one has been applied. */
  membership: (cluster) => {
    const { sim } = cluster;
    for (let count = sim.whole(6); count >= 0; count--) {
      sim.after(sim.between(0, 600), () => !cluster.isCalm && cluster.reconfigure());
    }
  },
  transfer: (_cluster, member, [to]) => {
    if (to !== undefined) member.later(0, (node) => node.transferLeadership(to));
  },
  election: (_cluster, member) => {
    member.later(0, (node) => node.campaign());
  },
  "reset connection": ({ alive, sim }) => {
    for (const member of alive) if (sim.chance(0.5)) member.later(0, (node) => node.leaderLost());
  },
};

/** Each seed enables only some kinds of fault (swarm testing), because many states are unreachable with all of them. */
export function injectFaults(cluster: Cluster, untilMs: number): void {
  const { sim, common } = cluster;
  const all = Object.keys(faults);
  const kinds = Array.from({ length: 1 + sim.whole(6) }, () => sim.pick(all));
  const restMs = sim.pick([100, 400, 1_500]);
  const isShort = sim.chance(0.3);
  const asker = cluster.client(1);
  common.elected = (leader) => {
    // A new leader is the most likely to serve a stale read.
    asker.read(1 + sim.whole(cluster.history.runs), leader);
    if (isShort) sim.after(sim.between(0, shortLeadershipMs), () => strike(leader));
  };
  const strike = (member: Member, kind = sim.pick(["crash", "partition", "pause"])) => {
    if (cluster.isCalm) return;
    const others = [...cluster.members.keys()].filter((id) => id !== member.id && sim.chance(0.5));
    sim.note(`${kind}: ${member.id}, ${others}`);
    faults[kind]!(cluster, member, others);
  };
  const next = () => {
    if (sim.nowMs >= untilMs) return;
    sim.after(sim.between(0, restMs), next);
    const member = (sim.chance(0.4) ? cluster.leader : undefined) ?? sim.pick(cluster.alive);
    if (member) strike(member, sim.pick(kinds));
  };
  next();
}
