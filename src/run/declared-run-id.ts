/**
 * A workflow's `runId` option identifies its work. The ID that derives from it has a form of its own, by which admission knows that a later
 * request gets the stored run, whatever its input, user and start time.
 */

import { AgentmaticError } from "../errors.ts";
import { zoned } from "./ids.ts";
import { type Owned, tenantOf } from "./owner.ts";
import { hashJson } from "./request/metadata.ts";

/** Takes the input as its caller passed it. Rejects with `InvalidArgument`. */
export type RunIdRule = (input: unknown, owner: Owned) => Promise<string>;

interface Scope {
  readonly owner: Owned;
  readonly zone: string;
  /** A preview has IDs of its own, so that it cannot take the place of production's work. */
  readonly preview: string | undefined;
}

/** Returns undefined if the workflow has no `runId` option. The value may be personal data, so the ID has only its hash. */
export async function deriveDeclaredRunId(
  { name, runId }: { readonly name: string; readonly runId?: RunIdRule },
  input: unknown,
  { owner, zone, preview }: Scope,
): Promise<string | undefined> {
  if (!runId) return undefined;
  const tenant = tenantOf(owner);
  const hash = hashJson([name, await runId(input, owner), preview ?? ""], 32);
  return zoned(zone, `${tenant ? `${tenant}/` : ""}~id-${hash}`);
}

export function isDeclaredRunId(runId: string): boolean {
  return /~id-[\da-f]{32}$/.test(runId);
}

export function runIdBypassError(graph: string): AgentmaticError {
  const text = `Workflow "${graph}" computes its run ID from its input, which only a process with its code can do. Pass a runId, or submit through an app that lists the workflow.`;
  return new AgentmaticError("InvalidArgument", text, { details: { field: "runId", reason: "has-run-id" } });
}

/** A schedule has one input and one owner, so all of its ticks would get the same ID. */
export function scheduledRunIdError(field: string, graph: string): AgentmaticError {
  const text = `${field}: workflow "${graph}" has a runId option, so a schedule's constant input could run only once. For one run, submit with startAt. For more, schedule another workflow that calls ctx.submit with a new input each time.`;
  return new AgentmaticError("InvalidArgument", text, { details: { field, reason: "has-run-id" } });
}
