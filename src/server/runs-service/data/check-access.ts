/** Applies residency rules to what a caller of the data API reads and writes. */

import { AgentmaticError, invalid } from "../../../errors.ts";
import type { DataRequest, ThreadRequest } from "../../../run/api/thread-search-and-store-api.ts";
import type { TimelineRequest } from "../../../run/api/timeline-and-graph-api.ts";
import { checkId, checkZone } from "../../../run/ids.ts";
import { type Owner, ownerOf } from "../../../run/owner.ts";
import { checkContext } from "../../../run/request/field-validators.ts";
import { type CallerContext, normalizeRunContext } from "../../../run/request/normalize-run-context.ts";
import { allowsReader, intersectRules } from "../../../run/residency/rule.ts";
import type { ResidencyRule, RunRecord } from "../../../run/run-record.ts";
import { cachedIdentity } from "../../../run/store/cached-identity.ts";
import { fromCompanionId, langgraphPrefix } from "../../../run/store/langgraph-thread-ids.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { runNotFound } from "../../../storage/checkpoint/store-errors.ts";
import type { ItemAccess } from "../../../storage/long-term-store/item-visibility.ts";
import { findRun } from "../find-run.ts";
import type { DataOptions } from "./data-options.ts";

export type Writer = Owner & Pick<ItemAccess, "residency">;

/** Whether both this process and the caller are within the rule. */
export function mayRead(
  { enforcer }: DataOptions,
  { readerRegion }: DataRequest,
  rule: ResidencyRule | undefined,
): boolean {
  return !rule || (enforcer.isInside(rule) && (readerRegion === undefined || allowsReader(rule, readerRegion)));
}

export async function mayReadRun(options: DataOptions, request: DataRequest, { spec }: RunRecord): Promise<boolean> {
  return mayRead(options, request, intersectRules(spec.residency, await options.enforcer.threadRule(spec.threadId)));
}

/** Whether the caller may read every run in the store. Checking the store's region suffices, because all its rules allow that region. */
export async function mayReadStore(options: DataOptions, request: DataRequest, store: Saver): Promise<boolean> {
  const { region } = await cachedIdentity(store);
  return region === "" || mayRead(options, request, { regions: [region] });
}

export async function requireReadableRun(
  options: DataOptions,
  request: Pick<TimelineRequest, "runId" | "readerRegion">,
): Promise<RunRecord> {
  const { runId } = request;
  checkId("runId", runId);
  const record = await findRun(options.saver, runId);
  if (!record) throw runNotFound(runId);
  if (await mayReadRun(options, request, record)) return record;
  const text = `The residency rule of run ${runId} excludes the caller's region. Send the request from an allowed region.`;
  throw new AgentmaticError("ResidencyViolation", text);
}

/** Throws `InvalidArgument` for an unusable thread ID, and `ResidencyViolation` if the caller may not read the thread. */
export async function checkThreadAccess(options: DataOptions, request: ThreadRequest): Promise<void> {
  const { threadId } = request;
  checkId("threadId", threadId);
  if (fromCompanionId(threadId) !== undefined)
    throw invalid("threadId", `must not start with the reserved prefix "${langgraphPrefix}"`);
  checkZone((await cachedIdentity(options.saver, threadId)).zone, "threadId", threadId);
  if (mayRead(options, request, await options.enforcer.checkThread(threadId))) return;
  const text = `The residency rule of thread ${threadId} excludes the caller's region. Send the request from an allowed region.`;
  throw new AgentmaticError("ResidencyViolation", text);
}

/** Throws `ResidencyViolation` if the requested rule is wider than the caller's or excludes this process. */
export function resolveWriter(options: DataOptions, requested: CallerContext = {}): Writer {
  const { callerRule, enforcer } = options;
  const context = normalizeRunContext(requested);
  checkContext(context);
  const residency = callerRule ? enforcer.resolveRule(context.residency, callerRule) : enforcer.read(context.residency);
  enforcer.checkReader(residency);
  return { ...ownerOf(context), residency };
}
