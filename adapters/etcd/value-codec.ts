/** Encodes and decodes the JSON values of the peer and run keys. They hold only IDs, owners and epochs. */
import { AgentmaticError } from "../../src/errors.ts";
import type { PeerProcess } from "../../src/run/peer-ownership-interface.ts";
import type { EtcdEntry } from "../../src/server/rpc/etcd-client.ts";

/** The worker assigned to a run attempt. */
export interface AttemptAssignment {
  readonly attempt: number;
  readonly workerId: string;
  /** Undefined until the assignment is written, because the epoch is derived from etcd's revision. */
  readonly epoch: number | undefined;
}

export interface OwnedRun {
  /**
   * The process that coordinates the run. It includes the worker ID, so that an adopting peer can report both as lost.
   */
  readonly by: PeerProcess;
  readonly assigned: AttemptAssignment | undefined;
}

/**
 * Changes in one transaction share a revision, so epochs also include the change's position, which is below this limit.
 */
export const epochsPerRevision = 128;
const format = 1;

export function processToText(process: PeerProcess): string {
  return JSON.stringify({ v: format, ...toStoredProcess(process) });
}

export function processFromText(key: string, text: string): PeerProcess {
  return toProcess(key, parseValue(key, text));
}

/** Serializes a run's ownership. `position`, stored as `place`, is the index of this change in its transaction. */
export function runToText({ by, assigned }: OwnedRun, position: number): string {
  if (!assigned) return JSON.stringify({ v: format, by: toStoredProcess(by) });
  const { attempt, workerId, epoch } = assigned;
  const epochFields = epoch === undefined ? { place: position } : { epoch };
  return JSON.stringify({ v: format, by: toStoredProcess(by), attempt, worker: workerId, ...epochFields });
}

export function runFromEntry({ key, value, revision }: EtcdEntry): OwnedRun {
  const { by, attempt, worker, place: position, epoch = epochOf(revision, Number(position)) } = parseValue(key, value);
  const process = toProcess(key, by);
  if (attempt === undefined) return { by: process, assigned: undefined };
  if (typeof worker !== "string" || !isCount(attempt) || !isCount(epoch)) throw invalidValueError(key);
  return { by: process, assigned: { attempt, workerId: worker, epoch } };
}

function toStoredProcess({ coordinatorId, workerId }: PeerProcess): Record<string, string> {
  return { coordinator: coordinatorId, worker: workerId };
}

function toProcess(key: string, value: unknown): PeerProcess {
  const { coordinator, worker } = (value ?? {}) as Record<string, unknown>;
  if (typeof coordinator !== "string" || typeof worker !== "string") throw invalidValueError(key);
  return { coordinatorId: coordinator, workerId: worker };
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value);
}

/** Returns an epoch that increases with every transaction and is unique for each change in it. */
export function epochOf(revision: number, position: number): number {
  return revision * epochsPerRevision + position;
}

function parseValue(key: string, text: string): Record<string, unknown> {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch {
    throw invalidValueError(key);
  }
  if (typeof value !== "object" || value === null) throw invalidValueError(key);
  const fields = value as Record<string, unknown>;
  if (fields.v !== format) {
    throw new AgentmaticError(
      "FailedPrecondition",
      `The etcd key ${key} has format ${String(fields.v)}, but this version reads format ${format}. Upgrade agentmatic on this peer.`,
    );
  }
  return fields;
}

function invalidValueError(key: string): AgentmaticError {
  return new AgentmaticError(
    "DataLoss",
    `The etcd key ${key} has an invalid value. Check that no other application writes under this prefix.`,
  );
}
