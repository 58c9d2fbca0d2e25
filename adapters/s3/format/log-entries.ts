/** Defines and encodes the entries of a thread's history log, which are stored in pages and in the head's tail. */

import type { RunState } from "../../../src/run/run-record.ts";
import { readVersions, versionsJson } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type { NewCheckpoint, TaskWriteKind } from "../../../src/storage/checkpoint/saver.ts";
import { makeBloom } from "./bloom-filter.ts";
import { pack, unpack } from "./object-format.ts";

/** The mutable part of a run, stored in the thread's head. The spec is in the run object. */
export interface HeadRun {
  readonly runId: string;
  /** Identifies the run object, to distinguish runs that reuse an ID. */
  readonly token: string;
  readonly ticket: number;
  readonly from?: string | undefined;
  /** Names the spec in the run object, once it has been replaced. */
  readonly specId?: string | undefined;
  readonly state: RunState;
  /** Absent until the run enters a line. Then null while it waits there, and otherwise the revision in its live marker's key. */
  readonly liveMarker?: number | null | undefined;
  /** The revision that the latest wake-up stored. It makes the keys of the run's markers differ from those before its pause. */
  readonly wokenRevision?: number | undefined;
  /** While the run has a due time, the epoch in its due marker's key. */
  readonly dueMarker?: number | undefined;
}

/** Points to an object in the history tree: a page of entries or a node of further references. */
export interface TreeRef {
  readonly key: string;
  /** The log positions of the first and last entries. */
  readonly first: number;
  readonly last: number;
  /** The range of commit numbers; both are 0 if there are no commits. */
  readonly minSeq: number;
  readonly maxSeq: number;
  /** A Bloom filter of the checkpoints and namespaces in a page. Nodes have none. */
  readonly bloom?: string;
}

/** Inline bytes, or the key of the object that holds a large payload. */
export type Payload = Uint8Array | string;

type CheckpointMetadata = Omit<NewCheckpoint, "values" | "changes" | "body">;

export interface CommitEntry extends CheckpointMetadata {
  readonly kind: "commit";
  readonly pos: number;
  readonly seq: number;
  readonly epoch: number;
  /** True if the checkpoint was pruned and only values that other checkpoints reference remain. */
  readonly hollow: boolean;
  /** The channel values and checkpoint body, encoded by `packCommit`. */
  readonly data: Payload;
}

export interface WriteEntry {
  readonly kind: "write";
  readonly pos: number;
  readonly ns: string;
  readonly checkpointId: string;
  readonly taskId: string;
  readonly path: string;
  readonly of: TaskWriteKind;
  readonly data: Payload;
}

/** Records that a run has ended, or has paused and released its thread. A later entry or a place in the queue supersedes it. */
export interface EndEntry {
  readonly kind: "end";
  readonly pos: number;
  readonly run: HeadRun;
}

export type LogEntry = CommitEntry | WriteEntry | EndEntry;

type Json = readonly unknown[];

export function encodeEntry(entry: LogEntry, blobs: Uint8Array[]): Json {
  const encodePayload = (data: Payload) => (typeof data === "string" ? data : blobs.push(data) - 1);
  if (entry.kind === "end") return ["e", entry.pos, entry.run];
  const { pos, ns, checkpointId, data } = entry;
  if (entry.kind === "write") {
    return ["w", pos, ns, checkpointId, entry.taskId, entry.path, entry.of, encodePayload(data)];
  }
  const { seq, epoch, parentId, runId, step, atMs = null, hollow } = entry;
  const position = [ns, checkpointId, parentId, runId, step];
  return ["c", pos, seq, epoch, ...position, versionsJson(entry), atMs, hollow ? 1 : 0, encodePayload(data)];
}

export function decodeEntry(json: unknown, blobs: readonly Uint8Array[]): LogEntry {
  const fields = json as readonly never[];
  const data = (at: number): Payload => (typeof fields[at] === "string" ? fields[at] : blobs[Number(fields[at])]!);
  const pos = Number(fields[1]);
  if (fields[0] === "e") return { kind: "end", pos, run: fields[2]! };
  if (fields[0] === "w") {
    const [, , ns, checkpointId, taskId, path, of] = fields as unknown as [0, 0, ...string[]];
    return {
      kind: "write",
      pos,
      ns: ns!,
      checkpointId: checkpointId!,
      taskId: taskId!,
      path: path!,
      of: of as TaskWriteKind,
      data: data(7),
    };
  }
  const [, , seq, epoch, ns, checkpointId, parentId, runId, step, versions, atMs, hollow] = fields;
  return {
    kind: "commit",
    pos,
    seq: seq!,
    epoch: epoch!,
    ns: ns!,
    checkpointId: checkpointId!,
    parentId: parentId!,
    runId: runId!,
    step: step!,
    ...readVersions(versions),
    ...(atMs === null ? {} : { atMs: atMs! }),
    hollow: hollow === 1,
    data: data(12),
  };
}

export function encodeRef({ key, first, last, minSeq, maxSeq, bloom }: TreeRef): Json {
  return [key, first, last, minSeq, maxSeq, ...(bloom === undefined ? [] : [bloom])];
}

export function decodeRef(json: unknown): TreeRef {
  const [key, first, last, minSeq, maxSeq, bloom] = json as [string, number, number, number, number, string?];
  return { key, first, last, minSeq, maxSeq, ...(bloom === undefined ? {} : { bloom }) };
}

export function packPage(entries: readonly LogEntry[]): Uint8Array {
  const blobs: Uint8Array[] = [];
  return pack(
    "page",
    entries.map((entry) => encodeEntry(entry, blobs)),
    blobs,
  );
}

export function unpackPage(body: Uint8Array, key: string): readonly LogEntry[] {
  const { json, blobs } = unpack("page", body, key);
  return (json as readonly unknown[]).map((entry) => decodeEntry(entry, blobs));
}

export function packNode(refs: readonly TreeRef[]): Uint8Array {
  return pack("node", refs.map(encodeRef));
}

export function unpackNode(body: Uint8Array, key: string): readonly TreeRef[] {
  return (unpack("node", body, key).json as readonly unknown[]).map(decodeRef);
}

export function pageRef(key: string, entries: readonly LogEntry[]): TreeRef {
  const seqs = entries.flatMap((entry) => (entry.kind === "commit" ? [entry.seq] : []));
  return {
    key,
    first: entries[0]!.pos,
    last: entries.at(-1)!.pos,
    minSeq: seqs[0] ?? 0,
    maxSeq: seqs.at(-1) ?? 0,
    bloom: makeBloom(new Set(entries.flatMap(bloomKeys))),
  };
}

export function nodeRef(key: string, refs: readonly TreeRef[]): TreeRef {
  const withCommits = refs.filter(({ maxSeq }) => maxSeq > 0);
  return {
    key,
    first: refs[0]!.first,
    last: refs.at(-1)!.last,
    minSeq: withCommits[0]?.minSeq ?? 0,
    maxSeq: withCommits.at(-1)?.maxSeq ?? 0,
  };
}

function bloomKeys(entry: LogEntry): string[] {
  if (entry.kind === "end") return [];
  if (entry.kind === "write") return [checkpointKey(entry)];
  return entry.hollow ? [] : [checkpointKey(entry), namespaceKey(entry.ns)];
}

/** Returns a checkpoint's lookup key. The "c" prefix distinguishes it from namespace keys. */
export function checkpointKey({ ns, checkpointId }: { readonly ns: string; readonly checkpointId: string }): string {
  return `c${ns.length} ${ns}${checkpointId}`;
}

export function namespaceKey(ns: string): string {
  return `n${ns}`;
}

/** Estimates the entry's encoded size in bytes. */
export function sizeOf(entry: LogEntry): number {
  if (entry.kind === "end") return JSON.stringify(entry.run).length;
  const data = entry.data.length;
  const names = entry.ns.length + entry.checkpointId.length;
  if (entry.kind === "write") return data + names + entry.taskId.length + entry.path.length + 32;
  const lists = JSON.stringify(versionsJson(entry)).length;
  return data + names + lists + (entry.parentId?.length ?? 0) + entry.runId.length + 64;
}

export type NewCommitEntry = Omit<CommitEntry, "pos">;

export type NewWrite = Omit<WriteEntry, "pos">;
