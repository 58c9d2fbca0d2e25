/** Binary encoding of the records on disk: each holds one log write or one snapshot. */
import { AgentmaticError } from "../../../errors.ts";
import type { ConfChange, ConfState, Entry, HardState, Snapshot } from "../../raft/types.ts";
import { ByteReader, ByteWriter } from "./byte-reader-writer.ts";

/** The contents of one atomic log write. */
export interface LogWrite {
  readonly hardState?: HardState | undefined;
  /** The position that the log continues from. A snapshot or an earlier segment covers everything up to it. */
  readonly base?: LogPosition | undefined;
  /** These entries replace any stored entries from `entries[0].index` onward. */
  readonly entries: readonly Entry[];
}

export interface LogPosition {
  readonly index: number;
  readonly term: number;
}

const format = 1;
const transitions: readonly ConfChange["transition"][] = ["auto", "joint-implicit", "joint-explicit"];
const steps: readonly ConfChange["steps"][number]["type"][] = ["add-voter", "add-learner", "remove"];

export function encodeWrite({ hardState, base, entries }: LogWrite): Uint8Array {
  const writer = new ByteWriter().uint(format).uint(hardState ? 1 : 0);
  if (hardState) writer.uint(hardState.term).uint(hardState.vote).uint(hardState.commit);
  writer.uint(base ? 1 : 0);
  if (base) writer.uint(base.index).uint(base.term);
  writer.uint(entries.length);
  if (entries[0]) writer.uint(entries[0].index);
  for (const entry of entries) {
    writer.uint(entry.term).uint(entry.type === "normal" ? 0 : 1);
    if (entry.type === "normal") writer.blob(entry.data);
    else writeChange(writer, entry.change);
  }
  return writer.toBytes();
}

/** Throws `DataLoss` for malformed input and `Unsupported` for a newer format. */
export function decodeWrite(body: Uint8Array): LogWrite {
  const reader = new ByteReader(body, "A Raft log record");
  checkFormat(reader, "The Raft log");
  const hardState =
    reader.uint() === 1 ? { term: reader.uint(), vote: reader.uint(), commit: reader.uint() } : undefined;
  const base = reader.uint() === 1 ? { index: reader.uint(), term: reader.uint() } : undefined;
  const count = reader.uint();
  const first = count > 0 ? reader.uint() : 0;
  const entries: Entry[] = [];
  while (entries.length < count) entries.push(readEntry(reader, first + entries.length));
  reader.end();
  return { hardState, base, entries };
}

export function encodeSnapshot({ index, term, conf, data }: Snapshot): Uint8Array {
  const writer = new ByteWriter().uint(format).uint(index).uint(term);
  for (const ids of [conf.voters, conf.outgoing, conf.learners, conf.learnersNext]) {
    writer.uint(ids.length);
    for (const id of ids) writer.uint(id);
  }
  return writer
    .uint(conf.autoLeave ? 1 : 0)
    .blob(data)
    .toBytes();
}

/** Throws `DataLoss` for malformed input and `Unsupported` for a newer format. */
export function decodeSnapshot(body: Uint8Array): Snapshot {
  const reader = new ByteReader(body, "The Raft snapshot");
  checkFormat(reader, "The Raft snapshot");
  const [index, term] = [reader.uint(), reader.uint()];
  const ids = () => reader.list(() => reader.uint());
  const [voters, outgoing, learners, learnersNext] = [ids(), ids(), ids(), ids()];
  const conf: ConfState = { voters, outgoing, learners, learnersNext, autoLeave: reader.uint() === 1 };
  const data = reader.blob().slice();
  reader.end();
  return { index, term, conf, data };
}

function readEntry(reader: ByteReader, index: number): Entry {
  const [term, kind] = [reader.uint(), reader.uint()];
  // Copy the data, so that an entry in memory does not retain the whole file buffer.
  if (kind === 0) return { index, term, type: "normal", data: reader.blob().slice() };
  return { index, term, type: "conf-change", change: readChange(reader) };
}

function writeChange(writer: ByteWriter, change: ConfChange): void {
  writer.uint(transitions.indexOf(change.transition)).uint(change.steps.length);
  for (const { type, id } of change.steps) writer.uint(steps.indexOf(type)).uint(id);
  writer.uint(change.context ? 1 : 0);
  if (change.context) writer.blob(change.context);
}

function readChange(reader: ByteReader): ConfChange {
  const transition = requireKnown(transitions[reader.uint()]);
  const list = reader.list(() => ({ type: requireKnown(steps[reader.uint()]), id: reader.uint() }));
  const context = reader.uint() === 1 ? reader.blob().slice() : undefined;
  return { transition, steps: list, ...(context && { context }) };
}

function requireKnown<Value>(value: Value | undefined): Value {
  if (value === undefined)
    throw new AgentmaticError("DataLoss", "A Raft log record has an unknown type of membership change");
  return value;
}

function checkFormat(reader: ByteReader, what: string): void {
  const found = reader.uint();
  if (found === format) return;
  throw new AgentmaticError(
    "Unsupported",
    `${what} has format ${found}, but this version reads format ${format}. Upgrade agentmatic on this peer.`,
  );
}
