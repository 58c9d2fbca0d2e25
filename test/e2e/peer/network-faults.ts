/**
 * Network faults that drop packets silently. Applications can still reach every peer, so they also contact partitioned
 * ones.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { servers } from "../cluster/support/virtual-network.ts";
import { type Fault, type FaultContext, some } from "./peer-faults.ts";
import { limits } from "./peer-group.ts";

/** This packet loss rate causes occasional stalls of several seconds. */
const lossMax = 0.4;
/** This outbound rate is less than a peer needs. */
const slowBits = 200_000;

/** One direction of the link between two hosts. */
type Cut = readonly [from: string, to: string];

const betweenPeers: Readonly<Record<string, Fault>> = {
  "minority partitioned": (context) => {
    const minority = some(context, Math.floor((context.group.addresses.length - 1) / 2));
    return part(context, both(minority, others(context, minority)));
  },
  "leader partitioned": async (context) => {
    const leader = [await context.group.leader()];
    await part(context, both(leader, others(context, leader)));
  },
  "leader cannot receive": async (context) => {
    const leader = [await context.group.leader()];
    await part(context, cuts(others(context, leader), leader));
  },
  "leader cannot send": async (context) => {
    const leader = [await context.group.leader()];
    await part(context, cuts(leader, others(context, leader)));
  },
  /** Both can still reach all other peers. */
  "leader partitioned from one follower": async (context) => {
    const leader = [await context.group.leader()];
    await part(context, both(leader, others(context, leader).slice(0, 1)));
  },
  /** Only one follower can reach a majority. */
  "star partition": async (context) => {
    const leader = await context.group.leader();
    const left = others(context, [leader]);
    const middle = left[Math.floor(context.random() * left.length)]!;
    const rim = others(context, [middle]);
    await part(
      context,
      rim.flatMap((one) => cuts([one], others(context, [one, middle]))),
    );
  },
  "packets lost": (context) => {
    const { addresses } = context.group;
    const all = addresses.flatMap((one) => [...cuts([one], others(context, [one])), ...both([one], [servers])]);
    return part(context, all, context.random() * lossMax);
  },
  "leader slow": async (context) => {
    const { group } = context;
    const host = hostOf(await group.leader());
    await group.machines!.slow(host, slowBits);
    await lasts(context);
    await group.machines!.slow(host, 0);
    await group.ready();
  },
};

/** These do not apply to SQLite. */
const toStore: Readonly<Record<string, Fault>> = {
  "leader partitioned from the store": async (context) => part(context, both([await context.group.leader()], [servers])),
  /** The peer's writes reach the store, but it gets no acknowledgement. */
  "store responses lost": (context) => part(context, cuts([servers], some(context, 1))),
};

export function networkFaults(hasServer: boolean): Readonly<Record<string, Fault>> {
  return hasServer ? { ...betweenPeers, ...toStore } : betweenPeers;
}

async function part(context: FaultContext, cuts: readonly Cut[], share = 1): Promise<void> {
  const machines = context.group.machines!;
  const lose = (lost: number) => Promise.all(cuts.map(([from, to]) => machines.lose(hostOf(from), hostOf(to), lost)));
  await lose(share);
  await lasts(context);
  await lose(0);
  await context.group.ready();
}

/** A fault may be shorter or longer than any of the timeouts. */
async function lasts({ random }: FaultContext): Promise<void> {
  await sleep(random() * 3 * limits.takeoverMs);
}

function others({ group }: FaultContext, these: readonly string[]): string[] {
  return group.addresses.filter((address) => !these.includes(address));
}

function cuts(from: readonly string[], to: readonly string[]): Cut[] {
  return from.flatMap((one) => to.map((other) => [one, other] as const));
}

function both(these: readonly string[], those: readonly string[]): Cut[] {
  return [...cuts(these, those), ...cuts(those, these)];
}

function hostOf(address: string): string {
  return address.split(":")[0]!;
}
