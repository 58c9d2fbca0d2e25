/** Validates the arguments of `ctx.submit`. The child log carries the request, so that replays and crashes start one run. */

import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkOwner, ownerOf, tenantOf } from "../../../run/owner.ts";
import { checkObject, checkOneOf } from "../../../run/request/field-validators.ts";
import { parseStartTime } from "../../../run/request/start-time.ts";
import { ambientRun } from "../../../run/residency/ambient-run.ts";
import { inheritOwner } from "../../../run/residency/inherit-owner.ts";
import { type KeyRoute, keyStrategies, routeByKey } from "../../../run/workflow-key.ts";
import { stringifyTagged } from "../../../storage/checkpoint/codec/state-codec.ts";
import type { Submission } from "../../../storage/waits/children/child-log-entries.ts";
import { START } from "../../graph/execution-plan.ts";
import type { NestedSubmitOptions } from "../../graph/nodes/child-runs.ts";
import { parseWithSchema } from "../../graph/standard-schema.ts";
import type { RunScope } from "../../scope/run-scope.ts";
import { type ChildCall, parseChildCall } from "./child-call-arguments.ts";

const optionNames: OptionNames<NestedSubmitOptions> = {
  id: true,
  user: true,
  tenant: true,
  metadata: true,
  startAt: true,
  delayMs: true,
  whenBusy: true,
};

/** Throws `InvalidArgument` or `StateNotSerializable`. */
export async function parseSubmission(
  scope: RunScope,
  [graph, input, options = {}]: readonly unknown[],
): Promise<ChildCall> {
  checkObject("options", options);
  checkNames("", options as NestedSubmitOptions, optionNames);
  if (typeof graph === "string") throw invalid("graph", "must be the workflow itself, not its name");
  const { id, user, tenant, metadata, whenBusy, ...times } = options as NestedSubmitOptions;
  const childOptions = { detached: true, ...(id !== undefined && { id }), ...(metadata && { metadata }) };
  const call = parseChildCall(scope, graph, input, childOptions);
  const { key, channels } = call.plan!;
  checkOneOf("whenBusy", whenBusy, keyStrategies);
  if (whenBusy && !key) throw invalid("whenBusy", `needs a key, which workflow "${call.plan!.name}" does not have`);
  const stated = { user: user ?? undefined, tenant };
  checkOwner(stated);
  const caller = (await ambientRun()?.resolveOwner()) ?? ownerOf(scope);
  const owner = inheritOwner(user === null ? ownerOf({ tenant: tenantOf(caller) }) : caller, stated);
  const schema = channels.get(START)?.schema;
  if (schema) await parseWithSchema(schema, input, "input");
  const { delayMs = times.delayMs, ...route }: Partial<KeyRoute> = key
    ? await routeByKey(key, input, owner, { ...times, whenBusy, runId: scope.runId })
    : {};
  const submission: Submission = { owner, ...route, start: parseStartTime({ ...times, delayMs }) };
  return {
    ...call,
    isSubmission: true,
    keyAddress: route.threadId,
    extras: stringifyTagged({ metadata, submission }, "options"),
  };
}
