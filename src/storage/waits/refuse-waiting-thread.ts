import type { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { buildRunSpec } from "../../run/request/build-run-spec.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { readBlockingPause } from "./paused-thread.ts";
import { asksOnlyForChildren, waitingError } from "./thread-runs/waiting-thread.ts";
import { checkThreadTenant } from "./thread-tenant.ts";

/**
 * Throws the `ThreadBusy` with which a submitted run would fail under its claim, because its caller may never read that result.
 * Admission cannot refuse the run if the pause has released its thread, as one for a staff approval does.
 *
 * @param openSaver Returns the store, unless the thread's residency rule excludes this process.
 */
export async function refuseWaitingThread(
  request: BoundRequest,
  ports: Ports,
  openSaver: () => Promise<Saver | undefined>,
): Promise<void> {
  const { threadId, runId, whenBusy = "enqueue" } = request;
  // A run that gives the thread its ID is the thread's first.
  if (threadId === runId || (whenBusy !== "enqueue" && whenBusy !== "reject")) return;
  // The admission reports an invalid request, a store that is down and a residency violation, each with its own advice.
  const refusal = await openSaver()
    .then((saver) => saver && findRefusal(saver, request, ports))
    .catch(() => undefined);
  if (refusal) throw refusal;
}

async function findRefusal(saver: Saver, request: BoundRequest, ports: Ports): Promise<AgentmaticError | undefined> {
  const spec = buildRunSpec(request, ports);
  const blocking = await readBlockingPause(saver, spec);
  // Input may replace the question of a child, which only the claim decides.
  if (!blocking || blocking.paused.active || asksOnlyForChildren(blocking.step)) return undefined;
  // The tenant is checked first, because the error below would describe another tenant's run.
  await checkThreadTenant(saver, spec.threadId, request.context ?? {});
  // A repeated submission gets its run.
  if ((await saver.getRun(spec.runId, { omitInput: true })) || (await activeRun(saver, spec.threadId)))
    return undefined;
  return waitingError(spec, blocking.wait, blocking.paused.spec.runId);
}
