/** Which node of a Redis Cluster has a key (https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/). */
import { type Address, lost } from "./connection.ts";
import { Refusal, type Reply } from "./transport.ts";

const slots = 16_384;
const encoder = new TextEncoder();

export interface Node extends Address {
  /** `host:port` */
  readonly name: string;
}

/** As one node has told it. */
export interface SlotMap {
  /** By slot; none where nobody has it. */
  readonly owners: readonly (Node | undefined)[];
  readonly masters: readonly Node[];
  /** Masters and their replicas, by name. */
  readonly nodes: ReadonlyMap<string, Node>;
  /** Of the same: an id is a node's own for all its life, which an address is not. */
  readonly ids: ReadonlySet<string>;
}

type Told = readonly [host: string | null, port: number, id: string];
type Range = readonly [first: number, last: number, master: Told, ...replicas: Told[]];

export function nodeAt({ host, port }: Address): Node {
  return { host, port, name: `${host}:${port}` };
}

/** Of the answer to `CLUSTER SLOTS`. Throws for that of a node which has joined nobody. */
export function readSlots(reply: Reply, teller: Address): SlotMap {
  const owners: (Node | undefined)[] = new Array(slots).fill(undefined);
  const masters = new Map<string, Node>();
  const nodes = new Map<string, Node>();
  const ids = new Set<string>();
  for (const [first, last, ...told] of reply as readonly Range[]) {
    // Without a host: at that of whoever tells.
    const all = told.map(([host, port]) => nodeAt({ host: host || teller.host, port }));
    for (const [, , id] of told) ids.add(id);
    for (const node of all) nodes.set(node.name, node);
    masters.set(all[0]!.name, all[0]!);
    owners.fill(all[0], first, last + 1);
  }
  if (ids.size === 0) throw lost("NO_SLOTS");
  return { owners, masters: [...masters.values()], nodes, ids };
}

/** The part of the known nodes, from 0 to 1, that another map has too. */
export function keptOf(known: SlotMap, told: SlotMap): number {
  return [...known.ids].filter((id) => told.ids.has(id)).length / known.ids.size;
}

/** One is not enough: a node that was taken out keeps its id, and may be of another cluster now. */
export function hasMost(known: SlotMap, told: SlotMap): boolean {
  return keptOf(known, told) > 0.5;
}

/** Where `MOVED` or `ASK` sends a call; undefined for all else. */
export function redirectOf(thrown: unknown, teller: Address): { node: Node; isAsked: boolean } | undefined {
  const found = thrown instanceof Refusal && /^(MOVED|ASK) \d+ (.*):(\d+)$/.exec(thrown.message);
  if (!found) return undefined;
  return { node: nodeAt({ host: found[2] || teller.host, port: Number(found[3]) }), isAsked: found[1] === "ASK" };
}

/** Of a key with a hash tag, as all of ours are: the tag's CRC16 (XMODEM). The client does not export its own. */
export function slotOf(key: string): number {
  const from = key.indexOf("{") + 1;
  let crc = 0;
  for (const byte of encoder.encode(key.slice(from, key.indexOf("}", from)))) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return crc % slots;
}
