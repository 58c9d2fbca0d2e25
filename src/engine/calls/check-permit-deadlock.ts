/** Detects a deadlock in which a run waits for another run that needs its key or permit. Outside a run, the checks do nothing. */

import { AgentmaticError } from "../../errors.ts";
import type { Owned } from "../../run/owner.ts";
import { findPreview } from "../../run/preview.ts";
import { withoutAmbientRun } from "../../run/residency/ambient-run.ts";
import { keyPlaceOf, limitLineId, limitPlaceOf, placesOf } from "../../run/run-places.ts";
import { isEnding, type Place } from "../../run/run-record.ts";
import { isThrottle } from "../../run/throttle.ts";
import { decodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readHolders } from "../../storage/waits/lines/line-documents.ts";
import { decodeSettings } from "../../storage/waits/resumes/inherit-options.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { currentContextOrNone } from "../graph/nodes/node-context.ts";
import type { RemoteWait } from "../graph/nodes/remote-wait.ts";
import { findCaller, listWaitingRuns } from "./awaiting-task.ts";
import { lendPermit, lendPermitToRemoteRun } from "./lend-permit.ts";
import { RemoteRunFinder } from "./remote-run-finder.ts";
import type { TaskContext } from "./task-context.ts";

type NeededPermit = Pick<Place, "line" | "name" | "limit" | "isKey" | "ancestors" | "releasesAtWaits">;

interface NewRun {
  readonly threadId: string;
  readonly input: unknown;
  readonly settings: object;
  readonly owner: Owned;
}

/** Throws `FailedPrecondition` if the caller and its ancestors hold all permits of the limit that this run would have. */
export async function checkMayAwaitNewRun(saver: Saver, plan: Plan, run: NewRun): Promise<void> {
  const caller = await findCaller(saver, run.threadId);
  const permit = caller && (await findLimit(plan, run, findPreview()?.name));
  if (permit) await checkPermit(caller, permit);
}

/**
 * Throws `FailedPrecondition` if the caller and its ancestors hold the stored run's key, or all permits of its limit. If they hold
 * only some, they lend one to the run.
 *
 * @param plan Pass it if the caller keeps waiting while the run is paused. It also supplies the limit if the record has none yet.
 */
export async function checkMayAwaitRun(saver: Saver, runId: string, plan?: Plan): Promise<void> {
  const caller = await findCaller(saver, runId);
  const stored = caller && (await saver.getRun(runId, { omitInput: plan === undefined }));
  if (!stored) return;
  const { spec, state } = stored;
  if (isEnding(state.status) || state.cancelRequested || (!plan && state.status === "interrupted")) return;
  const permits: NeededPermit[] = placesOf(stored).filter((place) => !isThrottle(place));
  if (plan?.concurrency && !state.woken && spec.kind === "input" && !spec.parent && !limitPlaceOf(stored)) {
    const run = { threadId: runId, input: decodeValue(spec.input), settings: decodeSettings(spec), owner: spec };
    permits.push(...[(await findLimit(plan, run, spec.originPreview)) ?? []].flat());
  }
  for (const permit of permits) await checkPermit(caller, permit, spec.runId);
  await lendPermit(saver, runId);
}

/**
 * Like `checkMayAwaitRun`, for a wait through a server. It refuses only a wait behind the caller's key, and lends even the last permit of
 * a limit, because a call such as `invoke` names its run before that is stored.
 */
export async function checkMayAwaitRemoteRun(wait: RemoteWait): Promise<void> {
  const caller = currentContextOrNone() as TaskContext;
  if (!caller.isOver) await withoutAmbientRun(() => checkRemoteWait(caller, wait));
}

async function checkRemoteWait(caller: TaskContext, wait: RemoteWait): Promise<void> {
  const { saver } = caller.host!;
  const finder = new RemoteRunFinder(saver, wait);
  lendPermitToRemoteRun(caller, wait, finder);
  // Finding the run takes a request to the server, which only a possible holder of a key waits for.
  const own = await saver.getRun(caller.runId, { omitInput: true });
  if (!own || (!own.spec.parent && !keyPlaceOf(own))) return;
  // The ID may belong to another store, and be invalid in this one.
  const stored = await finder.find().catch((thrown: unknown) => {
    if (AgentmaticError.from(thrown).retryable) throw thrown;
    return undefined;
  });
  if (stored?.state.status !== "queued" || stored.state.cancelRequested) return;
  const key = keyPlaceOf(stored);
  if (key && (await wait.isSameRun(stored.spec))) await checkPermit(caller, key, stored.spec.runId);
}

async function findLimit(
  { name, concurrency }: Plan,
  run: NewRun,
  originPreview: string | undefined,
): Promise<NeededPermit | undefined> {
  // An error of the key function is ignored here, because the run reports it when it executes.
  const value = await (concurrency?.keyOfRun?.(run.input, run.settings, run.owner).catch(() => undefined) ?? "");
  if (!concurrency || value === undefined) return undefined;
  const line = limitLineId(name, concurrency, value, { runId: run.threadId, originPreview });
  return {
    line,
    name: concurrency.name ?? name,
    limit: concurrency.limit,
    ...(!concurrency.spansWaits && { releasesAtWaits: true }),
  };
}

async function checkPermit(caller: TaskContext, permit: NeededPermit, awaitedId?: string): Promise<void> {
  const holders = await readHolders(caller.host!.saver, permit.line);
  if (holders.length === 0) return;
  // With `releasesAtWaits`, ancestors release their permits when they pause, so only the caller's own permit can block the run.
  const blocked = permit.releasesAtWaits ? [caller.runId] : await listWaitingRuns(caller);
  const held = blocked.filter((id) => holders.includes(id) && !permit.ancestors?.includes(id));
  const hasPermit = awaitedId !== undefined && holders.includes(awaitedId) && !blocked.includes(awaitedId);
  if (hasPermit || held.length < permit.limit) return;
  const text = permit.isKey
    ? `Cannot wait for a run of workflow "${permit.name}": this run or an ancestor holds its key, so it would start only after this run. Submit it without waiting for its result.`
    : `Cannot wait for a run under the concurrency limit "${permit.name}": this run and its ancestors hold all its permits, so it would never start. Call it with ctx.runChild, or submit it without waiting for its result.`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "permit-deadlock", name: permit.name } });
}
