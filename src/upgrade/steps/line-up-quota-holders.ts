/**
 * Releases before 0.8 kept the permits of a workflow's `concurrency` in a quota document. Its holders get the same permits in the limit's
 * line, and the document is deleted. Only the workflow's code can name that line, because the quota has only a hash of the key.
 */

import { addAncestors } from "../../cluster/coordinator/queue/lines/add-ancestors.ts";
import { readConcurrencyKey } from "../../cluster/worker/execution/check-permit.ts";
import { AgentmaticError } from "../../errors.ts";
import { isHaltedRun } from "../../run/errors/halting-refusals.ts";
import { addNote } from "../../run/lifecycle/state-transitions.ts";
import { buildLimitPlace, limitPlaceOf, placesOf } from "../../run/run-places.ts";
import { isEnding, isTerminal, type Place, type RunRecord } from "../../run/run-record.ts";
import { eachDocument } from "../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { decodeQuota, quotaPrefix } from "../../run/store/quota-document.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { currentRecordOf, isHeld, submittedRunId } from "../chains/chain-links.ts";
import { isReplaced, readChain } from "../chains/old-thread.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { insertHolders } from "./insert-holders.ts";

/** The quota of a queue key has no dash. */
const workflowQuotaKey = /^quota\/[\da-f]{16}-[\da-f]{32}$/;
/** A permit records an attempt. Release 0.8 recorded a higher number for a run that also holds the line's permit. */
const maxOldAttempt = 2 ** 30;

export const lineUpQuotaHolders: MigrationStep = {
  subject: "quotas of concurrency limits",
  async check({ saver, graphs }: MigrationContext): Promise<void> {
    const missing = new Set<string>();
    for await (const quota of eachWorkflowQuota(saver))
      for (const holder of await listHolders(saver, quota))
        if (!limitPlaceOf(holder) && !graphs.has(holder.spec.graph.name)) missing.add(holder.spec.graph.name);
    if (missing.size === 0) return;
    const names = [...missing].map((name) => `"${name}"`).join(", ");
    const text = `The migration needs the code of ${names}, whose runs hold concurrency permits from a release before 0.8. Run "agentmatic-worker --migrate --stopped --graphs MODULE" with a module that exports it, or end those runs with the old release first.`;
    throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "migration-needs-code" } });
  },
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    const { saver } = context;
    for await (const quota of eachWorkflowQuota(saver)) {
      const permits: { readonly id: string; readonly place: Place; readonly holder: RunRecord }[] = [];
      for (const holder of await listHolders(saver, quota)) {
        const place = limitPlaceOf(holder) ?? (await computePlace(context, holder));
        if (place && !(place.releasesAtWaits && isTerminal(holder.state.status)))
          permits.push({ id: submittedRunId(holder), place, holder });
      }
      const convert = async () => {
        for (const { holder, place } of permits) if (!limitPlaceOf(holder)) await storePlace(context, holder, place);
        // If the key function has changed, one quota's holders belong to several lines.
        for (const group of Map.groupBy(permits, ({ place }) => place.line).values())
          await insertHolders(
            context,
            group[0]!.place,
            group.map(({ id }) => id),
          );
        await saver.deleteDocument(quota.key, quota.version);
      };
      yield { count: 1, convert };
    }
  },
};

async function storePlace({ saver, ports }: MigrationContext, holder: RunRecord, place: Place): Promise<void> {
  const places = [...placesOf(holder), await addAncestors(saver, holder.spec, place)];
  await saver.waits.replaceRun(holder, { state: addNote(holder, { places }, ports.clock.wallMs()) });
}

async function* eachWorkflowQuota(saver: Saver): AsyncGenerator<StoredDocument, void> {
  for await (const document of eachDocument(saver, quotaPrefix, { strict: true }))
    if (workflowQuotaKey.test(document.key)) yield document;
}

/** Returns the latest record of each unfinished run that has only the quota's permit. */
async function listHolders(saver: Saver, quota: StoredDocument): Promise<RunRecord[]> {
  const holders: RunRecord[] = [];
  for (const [runId, attempt] of decodeQuota(quota).permits) {
    const found = attempt <= maxOldAttempt ? await readChain(saver, runId) : undefined;
    if (!found || isReplaced(found.chain, found.thread)) continue;
    const latest = currentRecordOf(found.chain);
    if (isHaltedRun(latest) || !(isEnding(latest.state.status) || isHeld(latest))) holders.push(latest);
  }
  return holders;
}

/** Returns undefined if the workflow has no limit any more, or if its key function fails. */
async function computePlace({ saver, graphs }: MigrationContext, holder: RunRecord): Promise<Place | undefined> {
  const plan = graphs.get(holder.spec.graph.name);
  if (!plan?.concurrency) return undefined;
  const { spec, state } = (await saver.getRun(holder.spec.runId))!;
  // A record that has committed may be in a later round, whose input is in the thread's current checkpoint.
  const { fromCheckpointId: _from, ...current } = spec;
  const hasCommitted = isTerminal(state.status) || (await saver.head(spec.threadId))?.runId === spec.runId;
  const value = await readConcurrencyKey(saver, plan, hasCommitted ? { ...current, kind: "resume" } : spec);
  return value === undefined ? undefined : buildLimitPlace(spec, plan.concurrency, value);
}
