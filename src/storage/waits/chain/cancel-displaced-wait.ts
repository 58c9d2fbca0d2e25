import { AgentmaticError } from "../../../errors.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import type { BoundRequest } from "../../../run/runner-interface.ts";
import { pendingInterrupts } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { readBlockingWait } from "../read-wait-status.ts";
import { buildWakeRequest } from "../wake-run-request.ts";

/**
 * Input that interrupts or rolls back a waiting run cancels it, as it would a running one, so that its followers and its
 * webhook learn the outcome. Call this just before admitting `spec`.
 */
export async function cancelDisplacedWait(
  saver: Saver,
  spec: RunSpec,
  admitCancellation: (request: BoundRequest) => Promise<unknown>,
): Promise<void> {
  if (spec.kind !== "input") return;
  const head = await saver.get(spec.threadId, "");
  const wait = await readBlockingWait(saver, spec, head);
  const waiting = wait?.owner && (await saver.getRun(wait.owner));
  // A repeated request must not cancel its own wait.
  if (!waiting || waiting.spec.graph.name !== spec.graph.name || (await saver.getRun(spec.runId))) return;
  // A parent that waits only for working children counts as running. At a question or in a sleep, it has paused.
  const isWorking = pendingInterrupts(head!).every((interrupt) => interrupt.wait?.kind === "child");
  try {
    await admitCancellation({
      ...buildWakeRequest(waiting, true, isWorking ? spec.runId : undefined),
      graph: spec.graph,
    });
  } catch (thrown) {
    // The wait has just ended, and its wake run is displaced like any other.
    if (!AgentmaticError.is(thrown, "AlreadyExists")) throw thrown;
  }
}
