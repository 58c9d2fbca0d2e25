/** Notes the start of a throttled run just before its first claim. The run's permit becomes free one period after that time. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import type { Ports } from "../../../ports.ts";
import { addNote } from "../../../run/lifecycle/state-transitions.ts";
import { needsPermitError, placesOf } from "../../../run/run-places.ts";
import { noteOf } from "../../../run/run-record.ts";
import { retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import { buildThrottlePlace, isThrottle } from "../../../run/throttle.ts";
import type { Dispatch } from "../../../run/worker-protocol-types.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { decodeSettings } from "../../../storage/waits/resumes/inherit-options.ts";
import { mayExecute, takeDirectly } from "./check-permit.ts";

/**
 * Throws `ResourceExhausted`, with the line in its details, if the run has to get a permit first. Its coordinator has chosen no line if
 * it lacks the code, or if the run is on a shared thread.
 */
export async function checkThrottle(saver: Saver, ports: Ports, plan: Plan, dispatch: Dispatch): Promise<void> {
  const { runId, attempt } = dispatch;
  await retryOnConflict(async () => {
    let record = await saver.getRun(runId);
    if (record?.state.attempt !== attempt || record.spec.kind !== "input") return;
    const { spec, state } = record;
    if (noteOf(state).startedAtMs !== undefined || !mayExecute(record, dispatch, ports)) return;
    if (!placesOf(record).some(isThrottle)) {
      const settings = decodeSettings(spec);
      // Such a run has started before a deploy added the throttle.
      if (state.woken && state.base !== undefined && !settings.start) return;
      // No submitter can be told that the key function has failed, so those runs share one rate.
      const value = await plan.throttle!.keyOfRun?.(decodeValue(spec.input), settings, spec).catch(() => undefined);
      const place = buildThrottlePlace(spec, plan.throttle!, value ?? "");
      if (state.coordinator !== null || dispatch.inline) throw needsPermitError(place);
      await takeDirectly(saver, ports, record, place);
      record = (await saver.getRun(runId)) ?? record;
    }
    const startedAtMs = ports.clock.wallMs();
    await saver.updateRun(runId, addNote(record, { startedAtMs }, startedAtMs));
  });
}
