/** Stores the payloads of commits and task writes: inline if small, and as separate objects otherwise. */

import { AgentmaticError } from "../../../src/errors.ts";
import type { Ids } from "../../../src/ports.ts";
import {
  type ChangedValues,
  packChanged,
  unpackChanged,
} from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import type { Commit, Fence, TaskWrites } from "../../../src/storage/checkpoint/saver.ts";
import type { BucketClient } from "../connection/bucket-client.ts";
import type { NewCommitEntry, NewWrite, Payload } from "../format/log-entries.ts";
import { pack, unpack } from "../format/object-format.ts";
import type { S3Keys } from "../keys.ts";

/** A larger payload gets its own object, at the cost of a second request. */
export const maxInlineBytes: number = 16 * 1024;
const lengthBytes = 4;

/**
 * Encodes the changed channel values, prefixed by their length (unsigned 32-bit little-endian), followed by the
 * checkpoint body.
 */
export function packCommit(changed: ChangedValues, body: Uint8Array): Uint8Array {
  const first = packChanged(changed.values, changed.changes);
  const packed = new Uint8Array(lengthBytes + first.length + body.length);
  new DataView(packed.buffer).setUint32(0, first.length, true);
  packed.set(first, lengthBytes);
  packed.set(body, lengthBytes + first.length);
  return packed;
}

export function unpackCommit(packed: Uint8Array): ChangedValues & { readonly body: Uint8Array } {
  const length = packed.length < lengthBytes ? -1 : new DataView(packed.buffer, packed.byteOffset).getUint32(0, true);
  const middle = lengthBytes + length;
  if (length < 0 || middle > packed.length)
    throw new AgentmaticError("DataLoss", "S3: a stored commit is corrupt: its payload is truncated.");
  return { ...unpackChanged(packed.subarray(lengthBytes, middle)), body: packed.subarray(middle) };
}

export function unpackData(body: Uint8Array, key: string): Uint8Array {
  return unpack("data", body, key).blobs[0] ?? new Uint8Array(0);
}

export interface PayloadTarget {
  readonly client: BucketClient;
  readonly keys: S3Keys;
  readonly ids: Ids;
}

/**
 * Uploads a large payload and returns its key, or returns a small one as is. It takes effect once the head references
 * it (P23).
 */
export async function storePayload(
  target: PayloadTarget,
  threadId: string,
  epoch: number,
  bytes: Uint8Array,
): Promise<Payload> {
  if (bytes.length <= maxInlineBytes) return bytes;
  const key = target.keys.data(threadId, epoch, target.ids.next());
  await target.client.put(key, pack("data", {}, [bytes]));
  return key;
}

export async function prepareCommit(target: PayloadTarget, commit: Commit): Promise<NewCommitEntry | undefined> {
  const { checkpoint, fence, seq } = commit;
  if (!checkpoint) return undefined;
  const { values, changes = {}, body, ...metadata } = checkpoint;
  const packed = packCommit({ values, changes }, body);
  const data = await storePayload(target, fence.threadId, fence.epoch, packed);
  return { ...metadata, kind: "commit", seq, epoch: fence.epoch, hollow: false, data };
}

export function prepareWrites(target: PayloadTarget, fence: Fence, writes: readonly TaskWrites[]): Promise<NewWrite[]> {
  return Promise.all(
    writes.map(async ({ kind, data, ...write }) => {
      const payload = await storePayload(target, fence.threadId, fence.epoch, data.slice());
      return { ...write, kind: "write" as const, of: kind, data: payload };
    }),
  );
}
