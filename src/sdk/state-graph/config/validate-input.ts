/** Validates the arguments of `invoke` and `updateState` before a run is created. */

import { type Command, isCommand, isSend, plainUpdate } from "../../../engine/graph/command.ts";
import { END, type Plan, START } from "../../../engine/graph/execution-plan.ts";
import { finalWrites } from "../../../engine/graph/nodes/entrypoint-result.ts";
import { type ResumeInput, type ResumeValues, toResumeValues } from "../../../engine/records/requests/resume-values.ts";
import { parseResumeRequest } from "../../../engine/records/requests/resume-writes.ts";
import type { StateUpdateRequest } from "../../../engine/records/requests/state-update-request.ts";
import { checkInputChannels } from "../../../engine/state/validate-updates.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { checkBoolean, isPlainObject } from "../../../run/request/field-validators.ts";
import { type EncodedRunInput, encodeRunInput } from "./encode-run-input.ts";
import type { CheckpointSelector } from "./invoke-config.ts";

/** Validates and encodes an input, a Command or `null`. Throws `InvalidArgument` with the invalid field. */
export function encodeInput(plan: Plan, input: unknown, isInProcess = true, afterCleanup = false): EncodedRunInput {
  checkBoolean("afterCleanup", afterCleanup);
  if (input === null || isCommand(input)) {
    const request = input === null ? ({ kind: "none" } satisfies ResumeValues) : buildResumeRequest(plan, input);
    const resume = afterCleanup ? { ...parseResumeRequest(request), afterCleanup } : request;
    return encodeRunInput(plan, "resume", resume, isInProcess);
  }
  checkInput(plan, input);
  return encodeRunInput(plan, "input", plan.functional ? input : toPlainUpdates(plan, input), isInProcess);
}

/** Throws `InvalidArgument` unless every key of the input is an input channel of the graph. */
export function checkInput(plan: Plan, input: unknown): void {
  if (plan.functional) return;
  if (!isPlainObject(input))
    throw invalid("input", `must be a plain object whose keys are channels of graph "${plan.name}"`);
  checkInputChannels(plan, input);
}

function buildResumeRequest(plan: Plan, command: Command): ResumeInput | ResumeValues {
  const { update, goto } = command;
  const answers: ResumeValues = command.answers ? toResumeValues(command.resume) : { kind: "none" };
  if (update === undefined && goto.length === 0) {
    if (!command.answers)
      throw invalid("input", "a Command passed to invoke() or stream() must have resume, update or goto");
    return answers;
  }
  if (command.graph !== undefined)
    throw invalid("input.graph", "Command.PARENT is only valid in a Command returned by a subgraph node");
  if (update !== undefined && update !== null) {
    if (!isPlainObject(update)) throw invalid("input.update", "must be an object of channels");
    for (const name of Object.keys(update)) {
      if (!plan.channels.has(name)) throw invalid(`input.update.${name}`, `graph "${plan.name}" has no such channel`);
    }
  }
  const targets = encodeTargets(plan, "input.goto", goto);
  return { answers, ...(update === undefined ? {} : { update: toPlainUpdates(plan, update) }), goto: targets };
}

/** Validates a Command's targets and converts them to their stored form. */
function encodeTargets(plan: Plan, field: string, goto: Command["goto"]): readonly unknown[] {
  return goto.map((target) => {
    const name = isSend(target) ? target.node : target;
    if (typeof name !== "string") throw invalid(field, "must contain only node names or Send objects");
    if (!plan.nodes.has(name)) throw invalid(field, `graph "${plan.name}" has no node "${name}"`);
    return isSend(target) ? { ...target } : target;
  });
}

/** Validates the arguments of `updateState` and converts them to a storable request. */
export function buildStateUpdate(
  plan: Plan,
  { ns, checkpointId }: CheckpointSelector,
  values: unknown,
  asNode: string | undefined,
): StateUpdateRequest {
  const raw = isCommand(values) ? values.update : values;
  const update = plan.functional && raw !== null ? entrypointWrites(raw, asNode) : raw;
  if (update !== null && update !== undefined && !isPlainObject(update))
    throw invalid("values", "must be an object of channels");
  const stored = toPlainUpdates(plan, update);
  // As in a Command returned by a node, END schedules nothing.
  const targets = isCommand(values) ? values.goto.filter((target) => target !== END) : [];
  const goto = encodeTargets(plan, "values.goto", ns === "" ? targets : []);
  if (ns === "") {
    const edit = { kind: "update", values: stored, ...(asNode === undefined ? {} : { asNode }) } as const;
    return goto.length === 0 ? edit : { ...edit, goto };
  }
  if (asNode !== undefined || targets.length > 0) {
    const field = asNode === undefined ? "values.goto" : "asNode";
    throw new AgentmaticError(
      "Unsupported",
      `${field}: is not supported when updating a subgraph, because its scheduled tasks cannot be changed; pass only values`,
    );
  }
  return { kind: "inside", ns, values: stored, ...(checkpointId === undefined ? {} : { checkpointId }) };
}

/** Converts the value passed to an entrypoint's `updateState` into channel writes. */
function entrypointWrites(value: unknown, asNode: string | undefined): Readonly<Record<string, unknown>> {
  return asNode === START ? { [START]: value } : finalWrites(value);
}

/** Converts `Overwrite` instances and similar updates to plain, storable objects. */
function toPlainUpdates(plan: Plan, update: unknown): unknown {
  if (!isPlainObject(update)) return update;
  const entries = Object.entries(update).map(([name, value]) => {
    const plain = plainUpdate(value);
    return [name, plan.channels.get(name)?.toStorable?.(plain) ?? plain] as const;
  });
  return entries.every(([name, value]) => value === update[name]) ? update : Object.fromEntries(entries);
}
