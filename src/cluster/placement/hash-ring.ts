/** A hash ring: each worker has many points on it, and a thread belongs to the worker of the next point. */
import type { WorkerView } from "./placement-input-types.ts";

/** Virtual nodes per worker, enough to keep each worker's share within about 10% of the mean. */
const pointsPerWorker = 128;

/** Ring points sorted by hash. Ties are broken by worker ID, so that all coordinators agree. */
interface Points {
  readonly hashes: Uint32Array;
  /** The worker index of each point. */
  readonly owners: Uint32Array;
}

export class HashRing {
  readonly #ids: readonly string[];
  readonly #points: Points;

  /** Reuses the points of `before`, a ring of mostly the same workers, which is much cheaper than sorting again. */
  constructor(workers: readonly WorkerView[], before?: HashRing) {
    const ids = workers.map(({ info }) => info.workerId);
    const indices = new Map(ids.map((id, index) => [id, index]));
    const newIndices = (before ? before.#ids : []).map((id) => indices.get(id) ?? -1);
    const known = new Set(newIndices);
    const added = ids.map((_, index) => index).filter((index) => !known.has(index));
    this.#ids = ids;
    this.#points = mergePoints(before ? before.#points : pointsOf(ids, []), newIndices, pointsOf(ids, added), ids);
  }

  /** Whether the ring was built from these workers, in this order. */
  hasWorkers(workers: readonly WorkerView[]): boolean {
    const ids = this.#ids;
    return workers.length === ids.length && workers.every(({ info }, index) => info.workerId === ids[index]);
  }

  /** Walks the ring from the key's hash and returns the index of the first accepted worker, if any. */
  find(key: string, accepts: (index: number) => boolean): number | undefined {
    const { hashes, owners } = this.#points;
    const rejected = new Set<number>();
    const start = lowerBound(hashes, hashKey(key));
    for (let step = 0; step < owners.length && rejected.size < this.#ids.length; step++) {
      const index = owners[(start + step) % owners.length]!;
      if (rejected.has(index)) continue;
      if (accepts(index)) return index;
      rejected.add(index);
    }
    return undefined;
  }
}

function pointsOf(ids: readonly string[], indices: readonly number[]): Points {
  const byId = [...indices].sort((a, b) => (ids[a]! < ids[b]! ? -1 : 1));
  // Pack the hash and the worker's rank into one number, because typed arrays sort quickly.
  const packed = new Float64Array(byId.length * pointsPerWorker);
  byId.forEach((index, rank) => {
    const seed = fnv1a(ids[index]!);
    for (let point = 0; point < pointsPerWorker; point++) {
      const hash = mixBits(seed + Math.imul(point, 0x9e3779b9));
      packed[rank * pointsPerWorker + point] = hash * byId.length + rank;
    }
  });
  packed.sort();
  const points = { hashes: new Uint32Array(packed.length), owners: new Uint32Array(packed.length) };
  for (let at = 0; at < packed.length; at++) {
    const hash = Math.floor(packed[at]! / byId.length);
    points.hashes[at] = hash;
    points.owners[at] = byId[packed[at]! - hash * byId.length]!;
  }
  return points;
}

/**
 * Merges two sorted point lists. `newIndices` maps each old worker index to its new one, or to -1 if the worker left.
 */
function mergePoints(old: Points, newIndices: readonly number[], added: Points, ids: readonly string[]): Points {
  const hashes = new Uint32Array(ids.length * pointsPerWorker);
  const owners = new Uint32Array(hashes.length);
  let count = 0;
  let next = 0;
  const add = (hash: number, owner: number) => {
    hashes[count] = hash;
    owners[count++] = owner;
  };
  for (let at = 0; at < old.hashes.length; at++) {
    const hash = old.hashes[at]!;
    const owner = newIndices[old.owners[at]!]!;
    if (owner < 0) continue;
    for (; next < added.hashes.length; next++) {
      const difference = added.hashes[next]! - hash;
      if (difference > 0 || (difference === 0 && ids[added.owners[next]!]! > ids[owner]!)) break;
      add(added.hashes[next]!, added.owners[next]!);
    }
    add(hash, owner);
  }
  for (; next < added.hashes.length; next++) add(added.hashes[next]!, added.owners[next]!);
  return { hashes, owners };
}

/** Returns the index of the first hash that is at least `hash`, or the length if there is none. */
function lowerBound(hashes: Uint32Array, hash: number): number {
  let low = 0;
  let high = hashes.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (hashes[middle]! < hash) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Returns a well-distributed 32-bit hash that is the same on every platform. */
export function hashKey(text: string): number {
  return mixBits(fnv1a(text));
}

/** FNV-1a over UTF-16 code units. */
function fnv1a(text: string): number {
  let hash = 0x811c9dc5;
  for (let index = 0; index < text.length; index++) hash = Math.imul(hash ^ text.charCodeAt(index), 0x01000193);
  return hash;
}

/** MurmurHash3's finalizer. FNV alone clusters IDs that differ only in their last character. */
function mixBits(hash: number): number {
  let bits = hash ^ (hash >>> 16);
  bits = Math.imul(bits, 0x85ebca6b);
  bits = Math.imul(bits ^ (bits >>> 13), 0xc2b2ae35);
  return (bits ^ (bits >>> 16)) >>> 0;
}
