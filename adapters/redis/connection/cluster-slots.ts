/** Maps keys to Redis Cluster nodes (https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/). */

import type { RedisAddress } from "./connection.ts";
import { connectionError } from "./errors.ts";
import { type Reply, ReplyError } from "./transport-interface.ts";

const slotCount = 16_384;
const encoder = new TextEncoder();

export interface ClusterNode extends RedisAddress {
  /** The address as `host:port`. */
  readonly name: string;
}

/** The cluster topology as reported by one node. */
export interface SlotMap {
  /** The primary of each slot, or undefined for an unassigned slot. */
  readonly owners: readonly (ClusterNode | undefined)[];
  readonly masters: readonly ClusterNode[];
  /** Masters and their replicas, by name. */
  readonly nodes: ReadonlyMap<string, ClusterNode>;
  /** The IDs of all nodes. Unlike an address, an ID is never reused by another node. */
  readonly ids: ReadonlySet<string>;
}

type NodeReply = readonly [host: string | null, port: number, id: string];
type Range = readonly [first: number, last: number, master: NodeReply, ...replicas: NodeReply[]];

export function nodeAt({ host, port }: RedisAddress): ClusterNode {
  return { host, port, name: `${host}:${port}` };
}

/** Parses a `CLUSTER SLOTS` reply. Throws if the node has not joined a cluster. */
export function readSlots(reply: Reply, responder: RedisAddress): SlotMap {
  const owners: (ClusterNode | undefined)[] = new Array(slotCount).fill(undefined);
  const masters = new Map<string, ClusterNode>();
  const nodes = new Map<string, ClusterNode>();
  const ids = new Set<string>();
  for (const [first, last, ...reported] of reply as readonly Range[]) {
    // An empty host means the host of the responding node.
    const all = reported.map(([host, port]) => nodeAt({ host: host || responder.host, port }));
    for (const [, , id] of reported) ids.add(id);
    for (const node of all) nodes.set(node.name, node);
    masters.set(all[0]!.name, all[0]!);
    owners.fill(all[0], first, last + 1);
  }
  if (ids.size === 0) throw connectionError("NO_SLOTS");
  return { owners, masters: [...masters.values()], nodes, ids };
}

/** Returns the fraction of known nodes that also appear in the reported map. */
export function sharedNodeFraction(known: SlotMap, reported: SlotMap): number {
  return [...known.ids].filter((id) => reported.ids.has(id)).length / known.ids.size;
}

/** One shared node does not identify a cluster: a removed node keeps its ID and may have joined another. */
export function sharesMostNodes(known: SlotMap, reported: SlotMap): boolean {
  return sharedNodeFraction(known, reported) > 0.5;
}

/** Returns the target of a `MOVED` or `ASK` redirect, or undefined for any other error. */
export function redirectOf(
  thrown: unknown,
  responder: RedisAddress,
): { node: ClusterNode; asking: boolean } | undefined {
  const found = thrown instanceof ReplyError && /^(MOVED|ASK) \d+ (.*):(\d+)$/.exec(thrown.message);
  if (!found) return undefined;
  return { node: nodeAt({ host: found[2] || responder.host, port: Number(found[3]) }), asking: found[1] === "ASK" };
}

/**
 * Computes the slot of a key that has a hash tag, using CRC16 (XMODEM). node-redis does not export its implementation.
 */
export function slotOf(key: string): number {
  const from = key.indexOf("{") + 1;
  let crc = 0;
  for (const byte of encoder.encode(key.slice(from, key.indexOf("}", from)))) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return crc % slotCount;
}
