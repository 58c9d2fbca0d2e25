/** Encodes commits as strings and decodes script replies into `Saver` types. */

import type { Taken } from "../../../src/run/store/thread-claim-types.ts";
import { compareWrites } from "../../../src/storage/checkpoint/code-point-order.ts";
import type { ChangedValues } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import {
  collectChannelData,
  readVersions,
  referencedCommits,
  type SeqRanges,
  toSeqRanges,
  type Versions,
  versionsJson,
} from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type {
  NewCheckpoint,
  StoredCheckpoint,
  TaskWriteKind,
  TaskWrites,
  ThreadHead,
} from "../../../src/storage/checkpoint/saver.ts";
import type { Reply } from "../connection/transport-interface.ts";
import { decodeBytes, encodeBytes, unpackText } from "./bytes-as-text.ts";
import { decodeMail } from "./mail.ts";

/** The first line of a commit's meta, which scripts read by position (see `headerOf` in lua/fast-path-thread-tip.ts). */
type CommitHeader = readonly [
  ns: string,
  checkpointId: string,
  parentId: string | null,
  runId: string,
  step: number,
  epoch: number,
  atMs: number | null,
  sources: SeqRanges,
];

/**
 * The maximum length of a meta with inlined values. Above it a separate field adds little overhead and makes value-only
 * reads cheaper.
 */
export const maxInlineChars = 1024;

/** Encodes a commit without its values: a header line, a line of channel versions, and the body. */
export function encodeMeta(checkpoint: NewCheckpoint, epoch: number): string {
  return encodeHeader(checkpoint, epoch) + encodeVersionsAndBody(checkpoint);
}

/**
 * Like `encodeMeta`, but inlines `values` between two NULs after the header if they fit. Otherwise returns them
 * separately.
 */
export function encodeMetaWithValues(
  checkpoint: NewCheckpoint,
  epoch: number,
  values: string,
): { meta: string; values: string } {
  const head = encodeHeader(checkpoint, epoch);
  const rest = encodeVersionsAndBody(checkpoint);
  const fits = values !== "" && head.length + values.length + rest.length <= maxInlineChars && !values.includes("\0");
  return fits ? { meta: `${head}\0${values}\0${rest}`, values: "" } : { meta: head + rest, values };
}

function encodeHeader(checkpoint: NewCheckpoint, epoch: number): string {
  const { ns, checkpointId, parentId, runId, step, atMs = null } = checkpoint;
  const head: CommitHeader = [ns, checkpointId, parentId, runId, step, epoch, atMs, sourceRanges(checkpoint)];
  return `${JSON.stringify(head)}\n`;
}

function encodeVersionsAndBody(checkpoint: NewCheckpoint): string {
  return `${JSON.stringify(versionsJson(checkpoint))}\n${encodeBytes(checkpoint.body)}`;
}

function sourceRanges(checkpoint: NewCheckpoint): SeqRanges {
  const seqs = Object.values(checkpoint.versions);
  if (!checkpoint.deltas && seqs.length < 2) return seqs;
  return toSeqRanges([...referencedCommits(checkpoint)].sort((a, b) => a - b));
}

export interface Meta {
  readonly epoch: number;
  readonly versions: Versions;
  readonly checkpoint: Omit<NewCheckpoint, "values" | "changes" | "versions" | "deltas">;
}

export function decodeMeta(stored: string): Meta {
  const first = stored.indexOf("\n");
  const from = (stored[first + 1] === "\0" ? stored.indexOf("\0", first + 2) : first) + 1;
  const second = stored.indexOf("\n", from);
  const head = JSON.parse(stored.slice(0, first)) as CommitHeader;
  const [ns, checkpointId, parentId, runId, step, epoch, atMs] = head;
  const body = decodeBytes(stored.slice(second + 1));
  const time = atMs === null ? {} : { atMs };
  return {
    epoch,
    versions: readVersions(JSON.parse(stored.slice(from, second))),
    checkpoint: { ns, checkpointId, parentId, runId, step, body, ...time },
  };
}

/** Returns the storage key of a task's writes. */
export function writeName({ ns, checkpointId, taskId, kind }: Omit<TaskWrites, "path" | "data">): string {
  return [ns, checkpointId, taskId, kind].join("\0");
}

export function encodeWrite({ path, data }: TaskWrites): string {
  return `${JSON.stringify(path)}\n${encodeBytes(data)}`;
}

/** The values of commits and the task writes that a read has returned, by their field: `v:<seq>` or `w:<name>`. */
export type Parts = ReadonlyMap<string, string>;

/** Decodes task writes, grouped by checkpoint and sorted as `Saver` requires. */
export function toWrites(parts: Parts): Map<string, TaskWrites[]> {
  const found = new Map<string, TaskWrites[]>();
  for (const [field, value] of parts) {
    if (!field.startsWith("w:")) continue;
    const [ns = "", checkpointId = "", taskId = "", kind = ""] = field.slice(2).split("\0");
    const end = value.indexOf("\n");
    const path = JSON.parse(value.slice(0, end)) as string;
    const write = {
      ns,
      checkpointId,
      taskId,
      path,
      kind: kind as TaskWriteKind,
      data: decodeBytes(value.slice(end + 1)),
    };
    const key = checkpointKey(write);
    const list = found.get(key);
    if (list) list.push(write);
    else found.set(key, [write]);
  }
  for (const list of found.values()) list.sort(compareWrites);
  return found;
}

export function checkpointKey({ ns, checkpointId }: { ns: string; checkpointId: string }): string {
  return `${ns}\0${checkpointId}`;
}

export type StoredRow = readonly [seq: string, meta: string, ...more: unknown[]];

/** Decodes a page of checkpoints. Throws `DataLoss` if a referenced channel value is missing. */
export function toCheckpoints(threadId: string, rows: readonly StoredRow[], stored: Parts): StoredCheckpoint[] {
  const values = new Map<number, ChangedValues>();
  for (const [field, text] of stored) if (field.startsWith("v:")) values.set(Number(field.slice(2)), unpackText(text));
  const writes = toWrites(stored);
  const found: StoredCheckpoint[] = [];
  for (const [seq, meta] of rows) {
    const { epoch, versions, checkpoint } = decodeMeta(meta);
    const parts = collectChannelData(threadId, versions, (seq) => values.get(seq));
    found.push({
      checkpoint: { ...checkpoint, ...versions, ...parts, threadId, seq: Number(seq), epoch },
      writes: writes.get(checkpointKey(checkpoint)) ?? [],
    });
  }
  return found;
}

export function toHead(commitId: Reply, seq: Reply, checkpointId: Reply, runId: Reply): ThreadHead {
  return { commitId: text(commitId), seq: Number(seq ?? 0), checkpointId: text(checkpointId), runId: text(runId) };
}

/** Decodes the epoch, thread head and any mail that a successful claim returns. */
export function decodeClaim(threadId: string, nonce: string, reply: Reply): Taken {
  const [epoch, commitId, seq, checkpointId, runId, mail] = reply as readonly Reply[];
  const head = toHead(commitId!, seq!, checkpointId!, runId!);
  return { fence: { threadId, epoch: Number(epoch), nonce }, head, ...(mail && { mail: decodeMail(mail) }) };
}

function text(value: Reply): string | null {
  return value === null ? null : String(value);
}
