/**
 * Network faults that drop packets silently. Applications can still reach every peer, so they also contact partitioned
 * ones.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { serverHost } from "../cluster/support/virtual-network.ts";
import { type Fault, type FaultContext, pickPeers } from "./peer-faults.ts";
import { limits } from "./peer-group.ts";

/** This packet loss rate causes occasional stalls of several seconds. */
const maxLossRate = 0.4;
/** This outbound rate is less than a peer needs. */
const slowBitsPerSecond = 200_000;

/** One direction of the link between two hosts. */
type Link = readonly [from: string, to: string];

const betweenPeers: Readonly<Record<string, Fault>> = {
  "minority partitioned": (context) => {
    const minority = pickPeers(context, Math.floor((context.group.addresses.length - 1) / 2));
    return partition(context, twoWayLinks(minority, peersExcept(context, minority)));
  },
  "leader partitioned": async (context) => {
    const leader = [await context.group.leader()];
    await partition(context, twoWayLinks(leader, peersExcept(context, leader)));
  },
  "leader cannot receive": async (context) => {
    const leader = [await context.group.leader()];
    await partition(context, oneWayLinks(peersExcept(context, leader), leader));
  },
  "leader cannot send": async (context) => {
    const leader = [await context.group.leader()];
    await partition(context, oneWayLinks(leader, peersExcept(context, leader)));
  },
  /** Both can still reach all other peers. */
  "leader partitioned from one follower": async (context) => {
    const leader = [await context.group.leader()];
    await partition(context, twoWayLinks(leader, peersExcept(context, leader).slice(0, 1)));
  },
  /** Only one follower can reach a majority. */
  "star partition": async (context) => {
    const leader = await context.group.leader();
    const left = peersExcept(context, [leader]);
    const hub = left[Math.floor(context.random() * left.length)]!;
    const spokes = peersExcept(context, [hub]);
    await partition(
      context,
      spokes.flatMap((peer) => oneWayLinks([peer], peersExcept(context, [peer, hub]))),
    );
  },
  "packets lost": (context) => {
    const { addresses } = context.group;
    const all = addresses.flatMap((peer) => [
      ...oneWayLinks([peer], peersExcept(context, [peer])),
      ...twoWayLinks([peer], [serverHost]),
    ]);
    return partition(context, all, context.random() * maxLossRate);
  },
  "leader slow": async (context) => {
    const { group } = context;
    const host = hostOf(await group.leader());
    await group.network!.limitRate(host, slowBitsPerSecond);
    await waitFaultDuration(context);
    await group.network!.limitRate(host, 0);
    await group.ready();
  },
};

/** These do not apply to SQLite. */
const toStore: Readonly<Record<string, Fault>> = {
  "leader partitioned from the store": async (context) =>
    partition(context, twoWayLinks([await context.group.leader()], [serverHost])),
  /** The peer's writes reach the store, but it gets no acknowledgement. */
  "store responses lost": (context) => partition(context, oneWayLinks([serverHost], pickPeers(context, 1))),
};

export function networkFaults(hasServer: boolean): Readonly<Record<string, Fault>> {
  return hasServer ? { ...betweenPeers, ...toStore } : betweenPeers;
}

async function partition(context: FaultContext, links: readonly Link[], share = 1): Promise<void> {
  const network = context.group.network!;
  const setLossRate = (rate: number) =>
    Promise.all(links.map(([from, to]) => network.dropPackets(hostOf(from), hostOf(to), rate)));
  await setLossRate(share);
  await waitFaultDuration(context);
  await setLossRate(0);
  await context.group.ready();
}

/** A fault may be shorter or longer than any of the timeouts. */
async function waitFaultDuration({ random }: FaultContext): Promise<void> {
  await sleep(random() * 3 * limits.takeoverMs);
}

function peersExcept({ group }: FaultContext, excluded: readonly string[]): string[] {
  return group.addresses.filter((address) => !excluded.includes(address));
}

function oneWayLinks(from: readonly string[], to: readonly string[]): Link[] {
  return from.flatMap((peer) => to.map((other) => [peer, other] as const));
}

function twoWayLinks(sideA: readonly string[], sideB: readonly string[]): Link[] {
  return [...oneWayLinks(sideA, sideB), ...oneWayLinks(sideB, sideA)];
}

function hostOf(address: string): string {
  return address.split(":")[0]!;
}
