/** Converts string unions to and from protobuf enums. Unknown names and numbers are rejected. */
import { invalid } from "../../../errors.ts";
import type { EventKind } from "../../../run/events/run-event.ts";
import type { RunKind, RunStatus } from "../../../run/run-record.ts";
import type { WhenBusy } from "../../../run/runner-interface.ts";
import { EventKind as WireKind, RunStatus as WireStatus } from "../gen/agentmatic/v1/run_pb.ts";
import { WhenBusy as WireWhenBusy } from "../gen/agentmatic/v1/service_pb.ts";
import { RunKind as WireRunKind } from "../gen/agentmatic/v1/worker_pb.ts";

const statusNumbers: Readonly<Record<RunStatus, WireStatus>> = {
  queued: WireStatus.QUEUED,
  running: WireStatus.RUNNING,
  succeeded: WireStatus.SUCCEEDED,
  interrupted: WireStatus.INTERRUPTED,
  failed: WireStatus.FAILED,
  cancelled: WireStatus.CANCELLED,
  dead: WireStatus.DEAD,
};

const kindNumbers: Readonly<Record<EventKind, WireKind>> = {
  values: WireKind.VALUES,
  updates: WireKind.UPDATES,
  messages: WireKind.MESSAGES,
  custom: WireKind.CUSTOM,
  tasks: WireKind.TASKS,
  checkpoints: WireKind.CHECKPOINTS,
  retract: WireKind.RETRACT,
  gap: WireKind.GAP,
};

const runKindNumbers: Readonly<Record<RunKind, WireRunKind>> = {
  input: WireRunKind.INPUT,
  resume: WireRunKind.RESUME,
  update: WireRunKind.UPDATE,
};

const whenBusyNumbers: Readonly<Record<WhenBusy, WireWhenBusy>> = {
  reject: WireWhenBusy.REJECT,
  enqueue: WireWhenBusy.ENQUEUE,
  interrupt: WireWhenBusy.INTERRUPT,
  rollback: WireWhenBusy.ROLLBACK,
  hold: WireWhenBusy.HOLD,
  join: WireWhenBusy.JOIN,
  steer: WireWhenBusy.STEER,
};

const whenBusyNames = byNumber(whenBusyNumbers);
const runKinds = byNumber(runKindNumbers);
const statuses = byNumber(statusNumbers);
const kinds = byNumber(kindNumbers);

export function statusToWire(status: RunStatus): WireStatus {
  return lookUpNumber(statusNumbers, "statuses", status);
}

export function statusFromWire(field: string, status: WireStatus): RunStatus {
  return lookUpName(statuses, field, status);
}

export function kindToWire(kind: EventKind): WireKind {
  return lookUpNumber(kindNumbers, "events", kind);
}

export function kindFromWire(field: string, kind: WireKind): EventKind {
  return lookUpName(kinds, field, kind);
}

/** Returns false for a kind from a newer version. Returns true for UNSPECIFIED, so that conversion rejects it. */
export function isKnownKind(kind: WireKind): boolean {
  return kind === WireKind.UNSPECIFIED || kinds.has(kind);
}

export function runKindToWire(kind: RunKind): WireRunKind {
  return lookUpNumber(runKindNumbers, "kind", kind);
}

export function runKindFromWire(field: string, kind: WireRunKind): RunKind {
  return lookUpName(runKinds, field, kind);
}

export function whenBusyToWire(whenBusy: WhenBusy): WireWhenBusy {
  return lookUpNumber(whenBusyNumbers, "whenBusy", whenBusy);
}

export function whenBusyFromWire(field: string, whenBusy: WireWhenBusy): WhenBusy {
  return lookUpName(whenBusyNames, field, whenBusy);
}

function byNumber<Name extends string>(numbers: Readonly<Record<Name, number>>): ReadonlyMap<number, Name> {
  return new Map((Object.entries(numbers) as [Name, number][]).map(([name, number]) => [number, name]));
}

function lookUpName<Name>(names: ReadonlyMap<number, Name>, field: string, number: number): Name {
  const name = names.get(number);
  if (name === undefined) throw invalid(field, number === 0 ? "is not set" : `has the unknown value ${number}`);
  return name;
}

function lookUpNumber<Name extends string, Wire>(
  numbers: Readonly<Record<Name, Wire>>,
  field: string,
  name: Name,
): Wire {
  const number = numbers[name];
  if (typeof number === "number") return number;
  throw invalid(field, `must be one of ${Object.keys(numbers).join(", ")}, got "${name}"`);
}
