import { retryStoreCall } from "../../engine/journal/store-retry.ts";
import type { Ports } from "../../ports.ts";
import type { RunHandle, Runner } from "../../run/runner-interface.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

/**
 * Returns the run that has the outcome for a steering message, or undefined if the message has had a turn of its own. If the run that
 * took the message has succeeded, the message's own run has the same result.
 */
export async function joinSteeredRun(
  saver: Saver,
  runner: Runner,
  ports: Ports,
  end: RunEnd,
): Promise<RunHandle | undefined> {
  // The record is read because an end has no `skipped`, and loses an error's details on its way from a peer.
  const own = await retryStoreCall(ports, () => saver.getRun(end.runId, { omitInput: true }));
  const { skipped, error } = own?.state.outcome ?? {};
  if (error?.details?.reason === "steered") return await runner.join?.(String(error.details.runId), []);
  return skipped && end.status === "succeeded" ? await runner.join?.(end.runId, []) : undefined;
}
