/** Serializes and parses thread exports: one JSON record per line, with bytes in base64. */

import { AgentmaticError, invalid } from "../../../errors.ts";
import { type Owner, ownerOf } from "../../../run/owner.ts";
import { fromBase64, toBase64 } from "../../checkpoint/codec/base64.ts";
import type { EncodedValues, NewCheckpoint, TaskWriteKind, TaskWrites } from "../../checkpoint/saver.ts";
import { type ExportCommit, type ExportRecord, transferFormat } from "./export-record-types.ts";
import { leftBehindByExport } from "./left-behind-by-export.ts";

/** Commits have a size limit, so no valid line is longer than this. */
export const maxLineChars: number = 768 * 1024 * 1024 - 1;

export function serializeRecord(record: ExportRecord): string {
  if (record.type === "thread") {
    const documents = record.documents && toBase64Values(record.documents);
    return JSON.stringify({
      agentmatic: "thread",
      format: transferFormat,
      ...record,
      documents,
      leavesBehind: leftBehindByExport(),
    });
  }
  if (record.type === "end") return JSON.stringify(record);
  const { checkpoint, writes, ...commitFields } = record;
  const { values, changes, body, ...rest } = checkpoint;
  return JSON.stringify({
    ...commitFields,
    checkpoint: {
      ...rest,
      values: toBase64Values(values),
      ...(changes ? { changes: toBase64Values(changes) } : {}),
      body: toBase64(body),
    },
    writes: writes.map(({ data, ...write }) => ({ ...write, data: toBase64(data) })),
  });
}

/**
 * @throws `InvalidArgument` with the line number and field, or `FailedPrecondition` for an unsupported export format.
 */
export function parseRecord(line: string, number: number): ExportRecord {
  const field = `line ${number}`;
  if (line.length > maxLineChars) throw invalid(field, `exceeds the limit of ${maxLineChars} characters`);
  let json: unknown;
  try {
    // Trimming also removes a byte order mark.
    json = JSON.parse(line.trim());
  } catch (cause) {
    throw new AgentmaticError("InvalidArgument", `${field}: is not valid JSON`, { cause, details: { field } });
  }
  const record = parseObject(json, field);
  switch (record.type) {
    case "thread":
      return parseHeader(record, field);
    case "commit":
      return parseCommit(record, field);
    case "end":
      return { type: "end", commits: parseCount(record.commits, `${field}.commits`) };
    default:
      throw invalid(`${field}.type`, 'must be "thread", "commit" or "end"');
  }
}

type Fields = Readonly<Record<string, unknown>>;

function parseHeader(record: Fields, field: string): ExportRecord {
  if (record.agentmatic !== "thread") throw invalid(field, "is not the header of a thread export");
  if (record.format !== transferFormat) {
    const text = `${field}.format: the export has format ${String(record.format)}, but this version reads format ${transferFormat}. Upgrade agentmatic.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  const start = {
    type: "thread",
    threadId: parseString(record.threadId, `${field}.threadId`),
    checkpointId: record.checkpointId === null ? null : parseId(record.checkpointId, `${field}.checkpointId`),
    ...(record.callers === undefined ? {} : { callers: parseStrings(record.callers, `${field}.callers`) }),
    ...(record.owners === undefined ? {} : { owners: parseOwners(record.owners, `${field}.owners`) }),
    ...(record.documents === undefined
      ? {}
      : { documents: parseMap(record.documents, `${field}.documents`, parseBytes) }),
  } as const;
  if (record.residency === undefined) return start;
  const { regions } = parseObject(record.residency, `${field}.residency`);
  return { ...start, residency: { regions: parseStrings(regions, `${field}.residency.regions`) } };
}

function parseStrings(value: unknown, field: string): readonly string[] {
  if (Array.isArray(value) && value.every((name) => typeof name === "string")) return value;
  throw invalid(field, "must be an array of strings");
}

function parseCommit(record: Fields, field: string): ExportCommit {
  const { seq, epoch, hollow, checkpoint, writes } = record;
  if (typeof hollow !== "boolean") throw invalid(`${field}.hollow`, "must be true or false");
  if (!Array.isArray(writes)) throw invalid(`${field}.writes`, "must be an array");
  return {
    type: "commit",
    seq: parseCount(seq, `${field}.seq`),
    epoch: parseCount(epoch, `${field}.epoch`),
    hollow,
    checkpoint: parseCheckpoint(parseObject(checkpoint, `${field}.checkpoint`), `${field}.checkpoint`),
    writes: writes.map((write: unknown, index) => parseWrite(write, `${field}.writes[${index}]`)),
  };
}

function parseCheckpoint(raw: Fields, field: string): NewCheckpoint {
  const { parentId, deltas, changes, atMs } = raw;
  return {
    ns: parseString(raw.ns, `${field}.ns`),
    checkpointId: parseId(raw.checkpointId, `${field}.checkpointId`),
    parentId: parentId === null ? null : parseString(parentId, `${field}.parentId`),
    runId: parseString(raw.runId, `${field}.runId`),
    step: parseInteger(raw.step, `${field}.step`),
    versions: parseMap(raw.versions, `${field}.versions`, parseCount),
    values: parseMap(raw.values, `${field}.values`, parseBytes),
    body: parseBytes(raw.body, `${field}.body`),
    ...(deltas === undefined ? {} : { deltas: parseMap(deltas, `${field}.deltas`, parseCounts) }),
    ...(changes === undefined ? {} : { changes: parseMap(changes, `${field}.changes`, parseBytes) }),
    ...(atMs === undefined ? {} : { atMs: parseInteger(atMs, `${field}.atMs`) }),
  };
}

const kinds: readonly unknown[] = ["done", "interrupt", "resume", "error"];

function parseWrite(raw: unknown, field: string): TaskWrites {
  const write = parseObject(raw, field);
  if (!kinds.includes(write.kind)) throw invalid(`${field}.kind`, `must be one of ${kinds.join(", ")}`);
  return {
    ns: parseString(write.ns, `${field}.ns`),
    checkpointId: parseString(write.checkpointId, `${field}.checkpointId`),
    taskId: parseString(write.taskId, `${field}.taskId`),
    path: parseString(write.path, `${field}.path`),
    kind: write.kind as TaskWriteKind,
    data: parseBytes(write.data, `${field}.data`),
  };
}

function toBase64Values(values: EncodedValues): Record<string, string> {
  return Object.fromEntries(Object.entries(values).map(([name, value]) => [name, toBase64(value)]));
}

/** Avoids assignment, because a channel may be named `__proto__`. */
function parseMap<T>(raw: unknown, field: string, read: (value: unknown, field: string) => T): Record<string, T> {
  const entries = Object.entries(parseObject(raw, field));
  return Object.fromEntries(entries.map(([name, value]) => [name, read(value, `${field}.${name}`)]));
}

function parseObject(value: unknown, field: string): Fields {
  if (typeof value === "object" && value !== null && !Array.isArray(value)) return value as Fields;
  throw invalid(field, "must be an object");
}

function parseString(value: unknown, field: string): string {
  if (typeof value === "string") return value;
  throw invalid(field, "must be a string");
}

function parseId(value: unknown, field: string): string {
  if (parseString(value, field) !== "") return value as string;
  throw invalid(field, "must not be empty");
}

function parseInteger(value: unknown, field: string): number {
  if (Number.isSafeInteger(value)) return value as number;
  throw invalid(field, "must be an integer");
}

function parseCount(value: unknown, field: string): number {
  if (parseInteger(value, field) >= 0) return value as number;
  throw invalid(field, `must be a non-negative integer, got ${value}`);
}

function parseCounts(value: unknown, field: string): readonly number[] {
  if (!Array.isArray(value)) throw invalid(field, "must be an array");
  return value.map((item: unknown, index) => parseCount(item, `${field}[${index}]`));
}

function parseBytes(value: unknown, field: string): Uint8Array {
  try {
    return fromBase64(parseString(value, field));
  } catch (cause) {
    if (AgentmaticError.is(cause, "InvalidArgument")) throw cause;
    throw new AgentmaticError("InvalidArgument", `${field}: is not valid base64`, { cause, details: { field } });
  }
}

function parseOwners(value: unknown, field: string): Owner[] {
  if (!Array.isArray(value)) throw invalid(field, "must be an array");
  return value.map((owner, index) => ownerOf(parseMap(owner, `${field}[${index}]`, parseString)));
}
