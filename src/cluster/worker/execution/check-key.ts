/**
 * Checks before the claim that a resume of a workflow with a `key` has a place in the key's line. It has none if its thread has no run to
 * inherit one from, as in a branch or an imported thread. Only the thread's state then shows the key.
 */

import { type Plan, START } from "../../../engine/graph/execution-plan.ts";
import { loadSnapshot } from "../../../engine/records/checkpoints/load-snapshot.ts";
import type { Ports } from "../../../ports.ts";
import { zoneOf } from "../../../run/ids.ts";
import { tenantOf } from "../../../run/owner.ts";
import { keyLineId, keyPlaceOf, needsPermitError } from "../../../run/run-places.ts";
import type { Dispatch } from "../../../run/worker-protocol-types.ts";
import { keyBypassError, keyThreadId } from "../../../run/workflow-key.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { mayExecute } from "./check-permit.ts";

/** Throws `ResourceExhausted`, with the key's line in its details, if the run has to get the key first. */
export async function checkKey(saver: Saver, ports: Ports, plan: Plan, dispatch: Dispatch): Promise<void> {
  // A run that gives its thread its ID is a submission, whose admission has checked the key.
  if (dispatch.runId === dispatch.threadId || dispatch.inline) return;
  const record = await saver.getRun(dispatch.runId);
  if (record?.spec.kind !== "resume" || record.state.claimSeq !== null) return;
  if (keyPlaceOf(record) || !mayExecute(record, dispatch, ports)) return;
  const { spec, state } = record;
  const stored = await saver.get(spec.threadId, "", spec.fromCheckpointId);
  let key: string;
  try {
    const snapshot = stored && loadSnapshot(plan, stored).snapshot;
    if (!snapshot?.next.length) return;
    key = plan.key!.keyOf(snapshot.values[START], spec);
  } catch {
    // The engine reports a state that it cannot load. Input for which the function fails has no key to wait for.
    return;
  }
  if (state.coordinator === null) throw keyBypassError(plan.name);
  const line = keyLineId(keyThreadId(plan.name, key, tenantOf(spec), zoneOf(spec.threadId)), spec.originPreview);
  const position = Math.floor(spec.createdAtMs) * 1_000;
  throw needsPermitError({ line, name: plan.name, limit: 1, position, isKey: true });
}
