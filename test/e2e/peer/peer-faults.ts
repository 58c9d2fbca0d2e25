/** Faults for a group of peers. None affects a majority at once. */
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "vitest";
import { freeze, killIfHoldingLock } from "../cluster/support/cluster.ts";
import { nowMs } from "../cluster/support/execution-log.ts";
import { limits, type PeerGroup } from "./peer-group.ts";

export interface FaultContext {
  readonly group: PeerGroup;
  readonly random: () => number;
  /** Peers that were lost, and when. */
  readonly losses: { readonly t: number; readonly pid: number }[];
}

/** Disrupts the group and then restores it. */
export type Fault = (context: FaultContext) => Promise<void>;

export const processFaults: Readonly<Record<string, Fault>> = {
  async "leader killed"(context) {
    const { etcd } = context.group;
    // With etcd consensus, the etcd leader is killed along with a peer.
    const server = await etcd?.leader();
    await server?.kill();
    await kill(context, [await context.group.leader()]);
    await server?.start();
    await server?.ready();
  },
  "peer killed": (context) => kill(context, pickPeers(context, 1)),

  async "leader frozen"(context) {
    const { cluster } = context.group;
    const address = await context.group.leader();
    const victim = context.group.peer(address);
    await freeze(victim.child);
    await cluster.recordStoredTasks(victim.pid);
    // The freeze sometimes exceeds every timeout.
    for (const untilMs = performance.now() + context.random() * 3 * limits.takeoverMs; performance.now() < untilMs; ) {
      if (await killIfHoldingLock(cluster, victim)) return await restartPeers(context, [address]);
      await sleep(50);
    }
    victim.child.signal("SIGCONT");
  },

  async "peer stopped"(context) {
    const [address = ""] = pickPeers(context, 1);
    const victim = context.group.peer(address);
    context.losses.push({ t: nowMs(), pid: victim.pid });
    victim.child.signal("SIGTERM");
    expect(await victim.child.exited).toEqual({ code: 0, signal: null });
    await restartPeers(context, [address]);
  },

  "minority killed": (context) =>
    kill(context, pickPeers(context, Math.floor((context.group.addresses.length - 1) / 2))),
};

/** These need the proxy topology. */
export const proxyFaults: Readonly<Record<string, Fault>> = {
  /** Inbound connections stall or reset, while the leader's outbound connections keep working. */
  async "leader cut off"(context) {
    const proxy = context.group.proxies.get(await context.group.leader())!;
    const mode = context.random() < 0.5 ? "stall" : "refuse";
    proxy[mode](true);
    await sleep(context.random() * 3 * limits.takeoverMs);
    proxy[mode](false);
    await context.group.ready();
  },
};

export function pickPeers({ group, random }: FaultContext, count: number): string[] {
  const left = [...group.addresses];
  return Array.from({ length: count }, () => left.splice(Math.floor(random() * left.length), 1)[0]!);
}

async function kill(context: FaultContext, addresses: readonly string[]): Promise<void> {
  const { group, losses } = context;
  const victims = addresses.map((address) => group.peer(address));
  for (const { pid } of victims) losses.push({ t: nowMs(), pid });
  await Promise.all(victims.map(({ child }) => child.kill()));
  for (const { pid } of victims) await group.cluster.recordStoredTasks(pid);
  // The surviving peers must cope alone for a while.
  await sleep(context.random() * limits.takeoverMs);
  await restartPeers(context, addresses);
}

/** Waits until the peers have rejoined, so that the next fault cannot cost the quorum. */
async function restartPeers({ group }: FaultContext, lost: readonly string[]): Promise<void> {
  await Promise.all(lost.map((address) => group.start(address)));
  await group.ready();
}
