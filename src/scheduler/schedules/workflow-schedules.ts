/** Turns the `schedule` options of workflows into requests. */

import { type Plan, START } from "../../engine/graph/execution-plan.ts";
import { parseWithSchema } from "../../engine/graph/standard-schema.ts";
import { AgentmaticError, invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { ScheduleRequest } from "../../run/api/runs-api.ts";
import { zoned } from "../../run/ids.ts";
import type { Json } from "../../run/request/json-types.ts";
import { readDocumentVersion } from "../../run/store/document-scans-and-updates.ts";
import { schedulePrefix } from "../../run/store/schedule-documents.ts";
import { routeByKey, type WorkflowKey } from "../../run/workflow-key.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { firstTickMs } from "./next-tick.ts";

/** Throws `InvalidArgument`, naming the workflow, so that an invalid declaration replaces none of the valid ones. */
export async function checkDeclaredSchedule(plan: Plan, ports: Ports): Promise<void> {
  const { input, cron, timeZone } = plan.schedule!;
  const schema = plan.channels.get(START)?.schema;
  try {
    await firstTickMs({ cron, timeZone }, ports.clock.wallMs());
    if (schema) await parseWithSchema(schema, input, "input");
  } catch (thrown) {
    const { message, details } = AgentmaticError.from(thrown);
    const text = `workflow "${plan.name}": schedule.${message}`;
    throw new AgentmaticError("InvalidArgument", text, { details: { field: `schedule.${details.field}` } });
  }
}

export async function buildScheduleRequest(plan: Plan, saver: Saver, ports: Ports): Promise<ScheduleRequest> {
  await checkDeclaredSchedule(plan, ports);
  const { input, ...times } = plan.schedule!;
  // A process without the code may fire the ticks. If the function fails, a tick's admission reports that.
  const priority = await plan.priorityOfRun?.(input, {}, {}).catch(() => undefined);
  const run = { graph: plan.name, input: input as Json, ...(priority && { priority }) };
  return await routeSchedule({ ...times, scheduleId: await scheduleIdOf(plan, saver), run }, plan.key);
}

/** Stores the address of a workflow's `key` in the schedule, because a process without the code may fire its ticks. */
export async function routeSchedule(request: ScheduleRequest, key: WorkflowKey | undefined): Promise<ScheduleRequest> {
  if (!key) return request;
  const { run, scheduleId } = request;
  // A tick is due at its own time, and is not debounced.
  const options = { ...run, runId: scheduleId, delayMs: 0 };
  const route = await routeByKey(key, run.input ?? {}, run.context ?? {}, options);
  return { ...request, run: { ...run, ...route } };
}

/** A worker cannot know whether an app or a server runs elsewhere, but it can see whether one has stored the schedule. Never rejects. */
export async function warnAboutUnstartedSchedules(plans: readonly Plan[], saver: Saver, ports: Ports): Promise<void> {
  for (const plan of plans.filter(({ schedule }) => schedule)) {
    const isStored = await scheduleIdOf(plan, saver)
      .then((scheduleId) => readDocumentVersion(saver, schedulePrefix + scheduleId))
      .catch(() => undefined);
    const text =
      "A workflow's schedule starts no runs until an app, a peer or `agentmatic serve` has started with that workflow";
    if (!isStored) ports.logger.log("warn", text, { graph: plan.name });
  }
}

/** In a store with zones, every ID names its zone (P26). */
async function scheduleIdOf({ name, residency }: Plan, saver: Saver): Promise<string> {
  const zones = saver.zones ? [...saver.zones.keys()] : [(await saver.identity()).zone];
  const [zone, ...others] = zones.length > 1 ? zones.filter((each) => residency?.regions.includes(each)) : zones;
  if (zone !== undefined && others.length === 0) return zoned(zone, `workflow.${name}`);
  throw invalid("schedule", `workflow "${name}" needs a residency of exactly one of the zones ${zones.join(", ")}`);
}
