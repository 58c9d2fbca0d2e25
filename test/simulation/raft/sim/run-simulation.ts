/**
 * Simulates one cluster from a seed. Clients send requests under random faults while every step is checked. Once the
 * faults stop, the members must agree on a leader and a log, and serve requests again.
 */

import { AgentmaticError } from "../../../../src/errors.ts";
import { generator } from "../../../support/seed.ts";
import { Cluster } from "./cluster.ts";
import { injectFaults } from "./inject-faults.ts";
import type { DriverSettings } from "./member.ts";
import { maxDelayMs, type NetworkConditions } from "./network.ts";
import { InvariantViolation, Sim } from "./simulator.ts";

const clientCount = 5;
const faultPhaseMs = 15_000;
/** Measured in maximum election timeouts, with room for split votes. */
const convergeTimeouts = 10;
const serveTimeouts = 3;

export interface Outcome {
  /** The violation, if any. */
  readonly problem: string | undefined;
  /** True if the problem came from neither an invariant check nor a check in the core, such as a `TypeError`. */
  readonly isCrash: boolean;
  /** Empty unless tracing is enabled. */
  readonly trace: readonly string[];
  readonly committed: number;
  readonly elections: number;
  /** The number of membership changes. */
  readonly changes: number;
  /** The number of snapshots installed. */
  readonly snapshots: number;
  /** The number of acknowledged client requests. */
  readonly acknowledged: number;
}

export function runSimulation(seed: number, tracing = false): Outcome {
  const sim = new Sim(generator(seed), tracing);
  const cluster = new Cluster(
    sim,
    sim.pick([3, 3, 3, 5, 5, 7]),
    randomDriverSettings(sim),
    randomNetworkConditions(sim),
  );
  let problem: string | undefined;
  let isCrash = false;
  try {
    runPhases(cluster);
  } catch (thrown) {
    // An exception from the core is also a violation, because it only receives messages from other correct members.
    const text =
      thrown instanceof InvariantViolation ? thrown.message : String(thrown instanceof Error ? thrown.stack : thrown);
    problem = `${Math.round(sim.nowMs)} ms: ${text}`;
    isCrash = !(thrown instanceof InvariantViolation || AgentmaticError.is(thrown));
  }
  const { checker, history } = cluster;
  const { lastCommitted: committed, elections, changes, snapshots } = checker;
  const acknowledged = history.acknowledged.length;
  return { problem, isCrash, trace: sim.trace ?? [], committed, elections, changes, snapshots, acknowledged };
}

function randomDriverSettings(sim: Sim): DriverSettings {
  const electionTicks = sim.pick([3, 5, 10]);
  return {
    tickMs: 100,
    electionTicks,
    heartbeatTicks: electionTicks === 10 ? sim.pick([1, 2, 3]) : 1,
    syncMs: sim.pick([0, 0, 5, 50]),
    sendsBeforeSync: sim.chance(0.5),
    applyMs: sim.pick([0, 0, 0, 40]),
    snapshotEvery: sim.pick([3, 20, 100]),
    retainedEntries: sim.pick([0, 5]),
    catchesUp: sim.chance(0.3),
    options: {
      checkQuorum: !sim.chance(0.1),
      // The low limits allow only a few entries per message, so the simulation reaches them.
      messageBytesMax: sim.pick([1, 200, 100_000]),
      committedBytesMax: sim.pick([1, 100_000]),
      uncommittedBytesMax: sim.pick([200, 100_000]),
      inflightMax: sim.pick([1, 3, 100]),
      inflightBytesMax: sim.pick([300, 100_000]),
    },
  };
}

function randomNetworkConditions(sim: Sim): NetworkConditions {
  return {
    latencyMs: sim.pick([2, 20, 200]),
    lossRate: sim.pick([0, 0, 0.02, 0.2]),
    duplicateRate: sim.pick([0, 0, 0.05]),
    delayRate: sim.pick([0, 0, 0.05]),
  };
}

function runPhases(cluster: Cluster): void {
  const { sim, context, history } = cluster;
  const timeoutMs = context.settings.tickMs * context.settings.electionTicks * 2 * 1.25;
  const thinkTimeMs = sim.pick([50, 500]);
  for (let count = 0; count < clientCount; count++) cluster.addClient(6).start(thinkTimeMs);
  injectFaults(cluster, faultPhaseMs);
  sim.run(faultPhaseMs);

  for (const client of cluster.clients) client.stop();
  stopFaults(cluster);
  // A new member may have to apply the whole log, one entry at a time.
  const catchUpMs = cluster.checker.lastCommitted * context.settings.applyMs;
  if (!sim.run(convergeTimeouts * timeoutMs + catchUpMs, () => hasConverged(cluster)))
    throw new InvariantViolation(`did not converge: ${formatCluster(cluster)}`);
  checkAvailability(cluster, serveTimeouts * timeoutMs);
  if (!sim.run(timeoutMs, () => hasConverged(cluster)))
    throw new InvariantViolation(`did not converge after serving requests: ${formatCluster(cluster)}`);
  checkStateMachines(cluster);
  history.check(cluster.leader!.machine);
  if (!context.settings.options.checkQuorum || cluster.leader!.conf.voters.length < 3 || sim.chance(0.5)) return;
  // Lets delayed messages from the fault phase arrive, so that they cannot be mistaken for fresh responses.
  sim.run(maxDelayMs);
  if (sim.chance(0.5)) checkLeaderStability(cluster, timeoutMs);
  else checkFailover(cluster, timeoutMs);
}

function stopFaults(cluster: Cluster): void {
  cluster.sim.note("faults stop");
  cluster.faultsStopped = true;
  cluster.network.heal();
  for (const member of cluster.members.values()) {
    member.stalledUntilMs = 0;
    member.resume();
    member.revive();
  }
}

/** Returns true if all members follow one leader and have applied its whole log. */
function hasConverged(cluster: Cluster): boolean {
  const { leader } = cluster;
  if (!leader || !cluster.settleMembership()) return false;
  const { term, lastIndex } = leader.node.status();
  const ids = [...leader.conf.voters, ...leader.conf.learners];
  return ids.every((id) => {
    const member = cluster.members.get(id)!;
    const status = member.node.status();
    return status.leader === leader.id && status.term === term && member.applied === lastIndex;
  });
}

/** Checks that every run can be read and that every member accepts a new one. */
function checkAvailability(cluster: Cluster, withinMs: number): void {
  const { sim, history, leader } = cluster;
  const members = [...leader!.conf.voters, ...leader!.conf.learners].map((id) => cluster.members.get(id)!);
  const client = cluster.addClient(Number.POSITIVE_INFINITY);
  for (let run = 1; run <= history.runs; run++) client.read(run, members[run % members.length]);
  if (!sim.run(withinMs, () => client.pendingCalls === 0))
    throw new InvariantViolation(`reads timed out: ${formatCluster(cluster)}`);
  for (const member of members) client.request(++history.runs, "admit", member);
  if (!sim.run(withinMs, () => client.pendingCalls === 0))
    throw new InvariantViolation(`requests timed out: ${formatCluster(cluster)}`);
}

/** One disconnected follower must not depose a leader that has a quorum (dissertation §4.2.3, §9.6). */
function checkLeaderStability(cluster: Cluster, timeoutMs: number): void {
  const { sim, network } = cluster;
  const leader = cluster.leader!;
  const { term } = leader.node.status();
  const follower = cluster.members.get(sim.pick(leader.conf.voters.filter((id) => id !== leader.id)))!;
  sim.note(`${follower.id} stops receiving from ${leader.id}`);
  network.cut([leader.id], [follower.id], 2 * timeoutMs);
  follower.withNode((node) => node.leaderLost());
  sim.run(3 * timeoutMs);
  const now = leader.node.status();
  if (now.role === "leader" && now.term === term) return;
  throw new InvariantViolation(
    `leader ${leader.id} of term ${term} was deposed although only ${follower.id} was disconnected: ${formatCluster(cluster)}`,
  );
}

/** An isolated leader must step down, and the other members must elect a new one (dissertation §6.2). */
function checkFailover(cluster: Cluster, timeoutMs: number): void {
  const { sim, network } = cluster;
  const leader = cluster.leader!;
  const others = [...cluster.members.keys()].filter((id) => id !== leader.id);
  sim.note(`${leader.id} is isolated`);
  network.cut([leader.id], others, 2 * convergeTimeouts * timeoutMs);
  network.cut(others, [leader.id], 2 * convergeTimeouts * timeoutMs);
  if (!sim.run(1.5 * timeoutMs, () => leader.node.status().role !== "leader")) {
    throw new InvariantViolation(`isolated leader ${leader.id} did not step down: ${formatCluster(cluster)}`);
  }
  if (!sim.run(convergeTimeouts * timeoutMs, () => cluster.leader !== undefined)) {
    throw new InvariantViolation(`no leader was elected to replace ${leader.id}: ${formatCluster(cluster)}`);
  }
}

/** Checks that all state machines are equal and contain every acknowledged request. */
function checkStateMachines(cluster: Cluster): void {
  const { leader, history } = cluster;
  const expected = leader!.machine;
  const missing = history.acknowledged.find((id) => !expected.results.has(id));
  if (missing !== undefined) throw new InvariantViolation(`acknowledged request ${missing} was lost`);
  for (const id of [...leader!.conf.voters, ...leader!.conf.learners]) {
    if (cluster.members.get(id)!.machine.serialize() === expected.serialize()) continue;
    throw new InvariantViolation(`the state machines of ${id} and ${leader!.id} differ`);
  }
}

function formatCluster({ alive }: Cluster): string {
  return alive
    .map(({ id, node, applied }) => {
      const { role, term, leader, commit, lastIndex, conf } = node.status();
      const members = [conf.voters, conf.outgoing, conf.learners].map((ids) => ids.join(",")).join("|");
      return `\n  ${id}: ${role} leader=${leader} term=${term} applied=${applied} commit=${commit} last=${lastIndex} members=${members}`;
    })
    .join("");
}
