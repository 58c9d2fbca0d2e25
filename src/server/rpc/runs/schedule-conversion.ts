/** Converts schedules to and from protobuf messages. */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import { normalizeScheduledRun } from "../../../run/api/normalize-scheduled-run.ts";
import type { ScheduleRequest, ScheduleView } from "../../../run/api/runs-api.ts";
import { requireField } from "../conversion/common-proto-messages.ts";
import { optionalString } from "../conversion/optional-fields.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";
import { submissionFromWire, submissionToWire } from "./submission-conversion.ts";

export function scheduleToWire(schedule: ScheduleRequest & Partial<Omit<ScheduleView, "run">>): wire.Schedule {
  const { scheduleId, cron = "", timeZone = "", atMs, run, nextMs, lastRunId = "", problem = "" } = schedule;
  return create(wire.ScheduleSchema, {
    scheduleId,
    cron,
    timeZone,
    run: submissionToWire(run),
    lastRunId,
    problem,
    overlap: schedule.overlap ?? "",
    paused: schedule.isPaused ?? false,
    declared: schedule.isDeclared ?? false,
    ...(schedule.skippedMs === undefined ? {} : { skipped: timestampFromMs(schedule.skippedMs) }),
    ...(atMs === undefined ? {} : { at: timestampFromMs(atMs) }),
    ...(nextMs === undefined || nextMs === Number.MAX_SAFE_INTEGER ? {} : { next: timestampFromMs(nextMs) }),
  });
}

/**
 * Omits the input and options of a schedule that would make the whole list unreadable. HTTP accepts deeper input than
 * protobuf can carry, and version 0.1.0 stored options without checking them.
 */
export function listedScheduleToWire(schedule: ScheduleView): wire.Schedule {
  const schema = wire.ListSchedulesResponseSchema;
  try {
    const message = scheduleToWire(schedule);
    const received = fromBinary(schema, toBinary(schema, create(schema, { schedules: [message] })));
    scheduleFromWire("schedule", received.schedules[0]);
    return message;
  } catch {
    const { graph, threadId = "" } = schedule.run;
    const note =
      "The run's input and options are omitted, because RPC cannot carry them. Read them with GET /schedules.";
    const problem = schedule.problem ? `${note} ${schedule.problem}` : note;
    return scheduleToWire({ ...schedule, run: { graph, threadId }, problem });
  }
}

export function scheduleFromWire(path: string, message: wire.Schedule | undefined): ScheduleView {
  const { scheduleId, cron, timeZone, at, run, next, lastRunId, problem, overlap, skipped, paused } = requireField(
    path,
    message,
  );
  const { runId: _made, ...started } = submissionFromWire(requireField(`${path}.run`, run));
  return {
    scheduleId,
    run: normalizeScheduledRun(started),
    nextMs: next ? timestampMs(next) : Number.MAX_SAFE_INTEGER,
    ...optionalString("cron", cron),
    ...optionalString("timeZone", timeZone),
    ...(at ? { atMs: timestampMs(at) } : {}),
    ...optionalString("lastRunId", lastRunId),
    ...optionalString("problem", problem),
    ...(overlap ? { overlap: overlap as NonNullable<ScheduleView["overlap"]> } : {}),
    ...(skipped ? { skippedMs: timestampMs(skipped) } : {}),
    ...(paused ? { isPaused: true } : {}),
    ...(message?.declared ? { isDeclared: true } : {}),
  };
}
