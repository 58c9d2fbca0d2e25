import { buildRunSpec } from "../../run/request/build-run-spec.ts";
import { endTimeOf, noteOf, type RunRecord, type RunSpec } from "../../run/run-record.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import { type ResumeOptions, resumeOptionNames, withOptions } from "../../storage/waits/messages/stored-messages.ts";
import { type ReopeningHost, reopenRun } from "../../storage/waits/resumes/reopen-run.ts";

/**
 * Retries a child with the options of `request`, which has what is left of its parent's limits. Returns undefined if `failed` is out
 * of date, as when another supervisor has retried it.
 *
 * @param bind Applies the residency rules to the request's spec. It may throw to refuse the retry.
 */
export async function reopenChild(
  host: ReopeningHost,
  failed: RunRecord,
  request: BoundRequest,
  coordinator: string | null,
  bind: (spec: RunSpec) => Promise<RunSpec> = async (spec) => spec,
): Promise<RunRecord | undefined> {
  const requested = await bind(buildRunSpec(request, host.ports));
  const { residency } = requested;
  const options = Object.fromEntries(Object.entries(requested).filter(([name]) => isOption(name))) as ResumeOptions;
  const spec = { ...withOptions(failed.spec, options), ...(residency && { residency }) };
  const isAutomatic = !(await wasRetryRequested(host, failed));
  return await reopenRun(host, failed, { coordinator, version: request.graph.version, spec, isAutomatic });
}

/** Whether a caller has retried an ancestor since the child ended. Otherwise a retry policy continues the child. */
async function wasRetryRequested({ saver }: ReopeningHost, child: RunRecord): Promise<boolean> {
  const parent = await saver.getRun(child.spec.parent!.runId, { omitInput: true });
  const reopened = parent && noteOf(parent.state).reopened;
  return reopened !== undefined && !reopened.isAutomatic && reopened.atMs >= endTimeOf(child);
}

function isOption(name: string): boolean {
  return resumeOptionNames.some((option) => option === name);
}
