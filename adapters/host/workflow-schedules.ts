/** Turns the `schedule` options of workflows into requests, and reports the setups in which they would fire twice or never. */

import { type Plan, START } from "../../src/engine/graph/execution-plan.ts";
import { parseWithSchema } from "../../src/engine/graph/standard-schema.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import type { ScheduleRequest } from "../../src/run/api/runs-api.ts";
import { zoned } from "../../src/run/ids.ts";
import type { Json } from "../../src/run/request/json-types.ts";
import { readDocumentVersion } from "../../src/run/store/document-scans-and-updates.ts";
import { schedulePrefix } from "../../src/run/store/schedule-documents.ts";
import { firstTickMs } from "../../src/server/runs-service/next-tick.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";

/** Throws `InvalidArgument`, naming the workflow, so that an invalid declaration replaces none of the valid ones. */
export async function buildScheduleRequest(plan: Plan, saver: Saver, ports: Ports): Promise<ScheduleRequest> {
  const { input, ...times } = plan.schedule!;
  const schema = plan.channels.get(START)?.schema;
  try {
    await firstTickMs({ cron: times.cron, timeZone: times.timeZone }, ports.clock.wallMs());
    if (schema) await parseWithSchema(schema, input, "input");
  } catch (thrown) {
    const { message, details } = AgentmaticError.from(thrown);
    const text = `workflow "${plan.name}": schedule.${message}`;
    throw new AgentmaticError("InvalidArgument", text, { details: { field: `schedule.${details.field}` } });
  }
  return { ...times, scheduleId: await scheduleIdOf(plan, saver), run: { graph: plan.name, input: input as Json } };
}

/** A worker cannot know whether an app runs elsewhere, but it can see whether one has stored the schedule. Never rejects. */
export async function warnAboutUnstartedSchedules(plans: readonly Plan[], saver: Saver, ports: Ports): Promise<void> {
  for (const plan of plans.filter(({ schedule }) => schedule)) {
    const isStored = await scheduleIdOf(plan, saver)
      .then((scheduleId) => readDocumentVersion(saver, schedulePrefix + scheduleId))
      .catch(() => undefined);
    const text =
      "A workflow's schedule starts no runs until an app that lists it has started; call createApp().start()";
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
