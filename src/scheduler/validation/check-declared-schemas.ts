/**
 * Applies a workflow's `input` and `signals` schemas at admission, so that the sender learns of a mistake. Only a process that has
 * loaded the run's version can do that. The worker checks both again.
 */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { isOverwrite } from "../../engine/graph/command.ts";
import { checkSignalIsDeclared, checkSignalPayload } from "../../engine/graph/declared-schemas.ts";
import { type Plan, START } from "../../engine/graph/execution-plan.ts";
import { parseWithSchema } from "../../engine/graph/standard-schema.ts";
import { isMessagesChannel, isRemoval } from "../../engine/graph/state/messages-channel.ts";
import { inputToUpdates } from "../../engine/state/validate-updates.ts";
import type { ScheduleRequest } from "../../run/api/runs-api.ts";
import { currentGraph, type RunRecord } from "../../run/run-record.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import { baseVersion } from "../../run/versions/graph-version.ts";
import { defaultEntry, indexOfVersion } from "../../run/versions/graph-version-catalog.ts";
import type { GraphRef } from "../../run/worker-protocol-types.ts";
import { decodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { OutgoingSignal } from "../../storage/waits/messages/send-signal.ts";
import { readLastAdmitted } from "../../storage/waits/thread-runs/read-current-run.ts";

/** Throws `InvalidArgument`. The run stores the raw input and parses it again, so that a transform applies once. */
export async function checkDeclaredInput({ loadedPlans }: CoordinatorCore, request: BoundRequest): Promise<void> {
  const plan = findPlan(loadedPlans, request.graph);
  if (plan?.agent) checkAgentInput(plan, decodeValue(request.input));
  const schema = plan?.channels.get(START)?.schema;
  if (schema) await parseWithSchema(schema, decodeValue(request.input), "input");
}

/** Throws `InvalidArgument`, because such an input would fail the run of every tick. */
export async function checkScheduledInput(
  coordinator: CoordinatorCore,
  { graph: name, version, input = {} }: ScheduleRequest["run"],
): Promise<void> {
  const plans = await coordinator.loadPlans();
  const plan =
    typeof version === "string" ? findPlan(plans, { name, version }) : plans.find((plan) => plan.name === name);
  if (plan?.agent) checkAgentInput(plan, input);
  const schema = plan?.channels.get(START)?.schema;
  if (schema) await parseWithSchema(schema, input, "run.input");
}

/** The reducer of an agent's conversation validates its messages. Removals are left to the worker, which has the thread. */
function checkAgentInput(plan: Plan, input: unknown): void {
  for (const [name, value] of inputToUpdates(plan, input)) {
    const channel = plan.channels.get(name);
    if (isMessagesChannel(channel) && !isOverwrite(value) && ![value].flat().some(isRemoval))
      channel?.reduce?.([], value);
  }
}

/**
 * Throws `InvalidArgument`. Without the workflow's code, the catalog still has the names of its signals. A thread without a run has no
 * workflow yet, so it takes any signal.
 *
 * @param recipient The run that the signal names, if it names one.
 */
export async function checkDeclaredSignal(
  coordinator: CoordinatorCore,
  { threadId, name, payload }: Pick<OutgoingSignal, "threadId" | "name" | "payload">,
  recipient: RunRecord | undefined,
): Promise<void> {
  const { loadedPlans, saver } = coordinator;
  const run = recipient ?? (await readLastAdmitted(saver, threadId)) ?? (await readWritingRun(saver, threadId));
  if (!run) return;
  const graph = currentGraph(run);
  const plan = findPlan(loadedPlans, graph);
  if (plan) return await checkSignalPayload(plan, name, payload);
  const catalog = await coordinator.catalog(graph.name, threadId);
  // The run wakes on the current version, which may declare more signals than its own.
  const entries = [catalog[indexOfVersion(catalog, graph.version)], defaultEntry(catalog)];
  if (!entries.every((entry) => entry?.signals)) return;
  checkSignalIsDeclared(graph.name, [...new Set(entries.flatMap((entry) => entry!.signals!))], name);
  const imported = findPlan(await coordinator.loadPlans(), graph);
  if (imported) await checkSignalPayload(imported, name, payload);
}

/** For a store without an index. A long conversation has too many runs to list for each signal. */
async function readWritingRun(saver: Saver, threadId: string): Promise<RunRecord | undefined> {
  const active = await activeRun(saver, threadId);
  const runId = active ? undefined : (await saver.head(threadId))?.runId;
  return runId ? await saver.getRun(runId, { omitInput: true }) : active;
}

function findPlan(plans: readonly Plan[], { name, version }: GraphRef): Plan | undefined {
  return plans.find((plan) => plan.name === name && baseVersion(plan.version) === baseVersion(version));
}
