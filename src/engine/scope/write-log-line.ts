/** Writes a line to the run's stored log and to the process's logger. */

import { type LogLine, maxLogChars } from "../../run/api/run-log-api.ts";
import { reviveCause, serializeCause } from "../../run/errors/serialize-error-cause.ts";
import { zoneOf } from "../../run/ids.ts";
import { isPlainObject } from "../../run/request/field-validators.ts";
import { logNames } from "../../run/run-record.ts";
import { staysWithin } from "../../run/telemetry/tracing/content-recorder.ts";
import { logKeyOf } from "../../storage/checkpoint/format/stored-log-lines.ts";
import { hash } from "../../util/string-hash.ts";
import { outsideBody } from "../graph/nodes/body-context.ts";
import type { NewLogLine } from "../journal/run-log-recorder.ts";
import type { RunScope } from "./run-scope.ts";
import type { TaskAttempt } from "./task-attempt.ts";
import { describeError } from "./task-reporter.ts";
import { wakeUpStamp } from "./wake-up-stamp.ts";

export type Level = LogLine["level"];

/** Logs what the engine has just found out. Unlike a function's own line, it is new even while the function is being replayed. */
export function warnInRunLog(attempt: TaskAttempt, message: string): void {
  outsideBody(() => writeLine(attempt, "warn", message, undefined));
}

export function writeLine(attempt: TaskAttempt, level: Level, message: string, given: object | undefined): void {
  const { scope, location, task } = attempt.options;
  const logger = scope.ports.logger.forWorkflows ?? scope.ports.logger;
  const runId = scope.runId;
  const ids = { ...logNames(scope), runId, graph: location.plan.name, task: task.node.name, taskId: task.id };
  // An error's message is not enumerable.
  const fields = given instanceof Error ? { error: describeError(given) } : given;
  try {
    scope.runLog?.record(toStoredLine(attempt, level, String(message), fields));
    if (mayLogText(scope)) logger.log(level, message, { ...(replaceErrors({ ...fields }) as object), ...ids });
    else logger.log(level, "Withheld under a residency rule", { ...ids, correlationId: undefined });
  } catch {
    // A logger must not fail a run.
  }
}

/** Replaces each error by one with only the safe fields, because a logger prints all that it finds. */
function replaceErrors(value: unknown, copies: Map<object, object> = new Map()): unknown {
  if (value instanceof Error) return reviveCause(serializeCause(value));
  if (!Array.isArray(value) && !isPlainObject(value)) return value;
  const known = copies.get(value);
  if (known) return known;
  const copy = Array.isArray(value) ? [...value] : { ...value };
  copies.set(value, copy);
  for (const [key, item] of Object.entries(copy)) Reflect.set(copy, key, replaceErrors(item, copies));
  return copy;
}

/** The process's log may be collected outside the run's regions, unless it has declared where its telemetry goes. */
function mayLogText({ residency, runId, zones, telemetryRegions = [] }: RunScope): boolean {
  const zone = zoneOf(runId);
  if (zone !== "" && !staysWithin(telemetryRegions, zones?.regionsOf(zone) ?? [zone])) return false;
  return !residency || staysWithin(telemetryRegions, residency.regions);
}

function toStoredLine(attempt: TaskAttempt, level: Level, text: string, fields: object | undefined): NewLogLine {
  const { scope, location, task, within } = attempt.options;
  const { callCount, policyAttempt } = attempt;
  const message = shorten(text);
  // After a crash, a task or node without durable calls really does its work again.
  const isReplayable = callCount > 0 || (location.plan.functional && !within);
  return {
    atMs: scope.ports.clock.wallMs(),
    level,
    message,
    ...(fields !== undefined && { fieldsJson: serializeFields(fields) }),
    task: shorten(task.node.name),
    logKey: logKeyOf(task.id),
    attempt: policyAttempt,
    ...(isReplayable && { replayKey: hash([wakeUpStamp(scope), task.id, policyAttempt, callCount, message].join()) }),
  };
}

function serializeFields(fields: object): string {
  try {
    const json = JSON.stringify(fields, replaceField) ?? "null";
    return json.length > maxLogChars ? JSON.stringify(shorten(json)) : json;
  } catch (thrown) {
    return JSON.stringify(`The fields could not be serialized. ${describeError(thrown)}`);
  }
}

/** Reads an error from its holder, because the `toJSON` of an HTTP client's error includes the request's credentials. */
function replaceField(this: Record<string, unknown>, key: string, value: unknown): unknown {
  if (this[key] instanceof Error) return describeError(this[key]);
  if (value instanceof Map || value instanceof Set) return [...value];
  return typeof value === "bigint" ? String(value) : value;
}

function shorten(text: string): string {
  return (text.length > maxLogChars ? `${text.slice(0, maxLogChars)}…` : text).toWellFormed();
}
