/**
 * Applies a workflow's `input` and `signals` schemas at admission, so that the sender learns of a mistake. Only a process that has
 * loaded the run's version can do that. The worker checks both again.
 */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import { checkSignalPayload } from "../../../engine/graph/declared-schemas.ts";
import { type Plan, START } from "../../../engine/graph/execution-plan.ts";
import { parseWithSchema } from "../../../engine/graph/standard-schema.ts";
import type { ScheduleRequest } from "../../../run/api/runs-api.ts";
import type { SignalRequest } from "../../../run/request/signal-request.ts";
import { currentGraph } from "../../../run/run-record.ts";
import type { BoundRequest } from "../../../run/runner-interface.ts";
import { baseVersion } from "../../../run/versions/graph-version.ts";
import type { GraphRef } from "../../../run/worker-protocol-types.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { readCurrentRun, readLastAdmitted } from "../../../storage/waits/chain/read-chain.ts";

/** Throws `InvalidArgument`. The run stores the raw input and parses it again, so that a transform applies once. */
export async function checkDeclaredInput({ loadedPlans }: CoordinatorCore, request: BoundRequest): Promise<void> {
  const schema = findPlan(loadedPlans, request.graph)?.channels.get(START)?.schema;
  if (schema) await parseWithSchema(schema, decodeValue(request.input), "input");
}

/** Throws `InvalidArgument`, because such an input would fail the run of every tick. */
export async function checkScheduledInput(
  { loadedPlans }: CoordinatorCore,
  { graph: name, version, input = {} }: ScheduleRequest["run"],
): Promise<void> {
  const plan =
    typeof version === "string"
      ? findPlan(loadedPlans, { name, version })
      : loadedPlans.find((plan) => plan.name === name);
  const schema = plan?.channels.get(START)?.schema;
  if (schema) await parseWithSchema(schema, input, "run.input");
}

/** Throws `InvalidArgument`. A thread without a run has no workflow yet, so it takes any signal. */
export async function checkDeclaredSignal(
  { loadedPlans, saver }: CoordinatorCore,
  { threadId, name, payload }: SignalRequest,
): Promise<void> {
  if (!loadedPlans.some(({ signalSchemas }) => signalSchemas)) return;
  const run = (await readLastAdmitted(saver, threadId)) ?? (await readCurrentRun(saver, threadId));
  const plan = run && findPlan(loadedPlans, currentGraph(run));
  if (plan) await checkSignalPayload(plan, name, payload);
}

function findPlan(plans: readonly Plan[], { name, version }: GraphRef): Plan | undefined {
  return plans.find((plan) => plan.name === name && baseVersion(plan.version) === baseVersion(version));
}
