/** Validates the arguments of `ctx.submit`. The child log carries the request, so that replays and crashes start one run. */

import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { deriveDeclaredRunId } from "../../../run/declared-run-id.ts";
import { checkChosenRunId } from "../../../run/former-records.ts";
import { checkId, zoned, zoneOf } from "../../../run/ids.ts";
import { checkOwner, ownerOf, tenantOf } from "../../../run/owner.ts";
import { checkObject, checkOneOf } from "../../../run/request/field-validators.ts";
import { parseStartTime } from "../../../run/request/start-time.ts";
import { ambientRun } from "../../../run/residency/ambient-run.ts";
import { inheritOwner } from "../../../run/residency/inherit-owner.ts";
import { keyStrategies, routeByKey } from "../../../run/workflow-key.ts";
import { stringifyTagged } from "../../../storage/checkpoint/codec/state-codec.ts";
import type { Submission } from "../../../storage/waits/children/child-log-entries.ts";
import { omitIdentity } from "../../../storage/waits/resumes/inherit-context.ts";
import { copyData } from "../../../util/copy-data.ts";
import { START } from "../../graph/execution-plan.ts";
import type { NestedSubmitOptions } from "../../graph/nodes/child-runs.ts";
import { parseWithSchema } from "../../graph/standard-schema.ts";
import type { CancellationRequest, RunScope } from "../../scope/run-scope.ts";
import { type ChildCall, parseChildCall } from "./child-call-arguments.ts";

const optionNames: OptionNames<NestedSubmitOptions> = {
  id: true,
  runId: true,
  context: true,
  user: true,
  tenant: true,
  metadata: true,
  startAt: true,
  delayMs: true,
  whenBusy: true,
  signal: true,
};

/** Throws `InvalidArgument` or `StateNotSerializable`. */
export async function parseSubmission(
  scope: RunScope,
  [graph, input, options = {}]: readonly unknown[],
): Promise<ChildCall> {
  checkObject("options", options);
  checkNames("", options as NestedSubmitOptions, optionNames);
  if (typeof graph === "string") throw invalid("graph", "must be the workflow itself, not its name");
  const {
    id,
    runId: ownId,
    context,
    user,
    tenant,
    metadata,
    whenBusy,
    signal: given,
    ...times
  } = options as NestedSubmitOptions;
  // The caller may change the payload before it is stored.
  const signal = copyData(given);
  const childOptions = { detached: true, ...(id !== undefined && { id }), ...(metadata && { metadata }) };
  const call = parseChildCall(scope, graph, input, childOptions);
  const { key, channels } = call.plan!;
  if (context !== undefined) checkObject("context", context);
  checkOneOf("whenBusy", whenBusy, keyStrategies);
  if (whenBusy && !key) throw invalid("whenBusy", `needs a key, which workflow "${call.plan!.name}" does not have`);
  const stated = { user: user ?? undefined, tenant };
  checkOwner(stated);
  const caller = (await ambientRun()?.resolveOwner()) ?? ownerOf(scope);
  const owner = inheritOwner(user === null ? ownerOf({ tenant: tenantOf(caller) }) : caller, stated);
  const schema = channels.get(START)?.schema;
  if (schema) await parseWithSchema(schema, input, "input");
  const keyed = { ...times, whenBusy, signal, runId: scope.runId };
  const { delayMs = times.delayMs, ...route } = await routeByKey(key, input, owner, keyed);
  const zone = zoneOf(scope.threadId);
  const runId =
    ownId === undefined
      ? await deriveDeclaredRunId(call.plan!, input, { owner, zone, preview: scope.originPreview })
      : parseRunId(ownId, zone);
  const submission: Submission = {
    owner,
    ...(runId && { runId }),
    ...route,
    ...(signal && { signal }),
    start: parseStartTime({ ...times, delayMs }),
  };
  return {
    ...call,
    isSubmission: true,
    owner,
    keyAddress: route.threadId,
    extras: stringifyTagged({ metadata, submission, ...(context && { context: omitIdentity(context) }) }, "options"),
  };
}

/** An event's cancellation travels like a submission, because only a supervisor's coordinator can cancel runs. */
export async function toCancellationCall(
  scope: RunScope,
  { starts, ...selection }: CancellationRequest,
): Promise<ChildCall> {
  const idScope = { owner: ownerOf(scope), zone: zoneOf(scope.threadId), preview: scope.originPreview };
  // The submission reports the error of a `runId` function.
  const declaredRunId =
    starts && (await deriveDeclaredRunId(starts.plan, starts.input, idScope).catch(() => undefined));
  const cancellation = { ...selection, declaredRunId };
  const extras = stringifyTagged({ cancellation }, "options");
  const call = { graph: cancellation.graph, plan: undefined, input: "null", extras, followUp: undefined };
  return { ...call, isSubmission: true, isCancellation: true, options: { detached: true } };
}

/** The run stays in its caller's zone, whose prefix the ID may omit. */
function parseRunId(runId: string, zone: string): string {
  checkId("runId", runId);
  checkChosenRunId(runId);
  if (zoneOf(runId) === "") return zoned(zone, runId);
  if (zoneOf(runId) !== zone) throw invalid("runId", "must be in its caller's zone; omit the zone's prefix");
  return runId;
}
