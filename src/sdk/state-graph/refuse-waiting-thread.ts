import { asksOnlyForChildren, heldRunsError, waitingError } from "../../engine/waits/hold-input.ts";
import { buildRunSpec } from "../../run/request/build-run-spec.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import { HeldRunQueue } from "../../storage/waits/held/held-run-queue.ts";
import { readBlockingWait } from "../../storage/waits/read-wait-status.ts";
import type { StoredGraph } from "./stored-graph-interface.ts";

/**
 * Throws the `ThreadBusy` with which a submitted run would fail under its claim, because its caller may never read that result.
 * The store cannot refuse the run, since a waiting thread has no unfinished record.
 */
export async function refuseWaitingThread(graph: StoredGraph, request: BoundRequest): Promise<void> {
  const { threadId, whenBusy = "enqueue" } = request;
  if (whenBusy !== "enqueue" && whenBusy !== "reject") return;
  // The admission reports an invalid ID, a store that is down and a residency violation, each with its own advice.
  const thread = await graph.openThread(threadId).catch(() => undefined);
  const head = await thread?.saver.get(threadId, "").catch(() => undefined);
  if (!thread || !head) return;
  const { saver, ports } = thread;
  const spec = buildRunSpec(request, ports);
  const [wait, [held]] = await Promise.all([
    readBlockingWait(saver, spec, head),
    new HeldRunQueue(saver, threadId, ports.ids).list(),
  ]);
  // Input may replace the question of a child, which only the claim decides.
  const refusal = wait && !asksOnlyForChildren(head) ? waitingError(spec, wait) : held && heldRunsError(threadId, held);
  // A repeated submission gets its run.
  if (!refusal || (await saver.getRun(spec.runId, { omitInput: true }))) return;
  // A run that finds others in line joins them, and is held behind the wait.
  if (whenBusy === "reject" || !(held || (await activeRun(saver, threadId)))) throw refusal;
}
