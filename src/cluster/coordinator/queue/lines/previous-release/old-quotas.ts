/**
 * Release 0.7 kept the permits of a workflow's limit in a quota document. While a run of that release holds or could take such a permit,
 * each of the line's holders takes one too, so that both releases together stay within the limit.
 */

import type { Ports } from "../../../../../ports.ts";
import { submittedRunId } from "../../../../../run/chain-links.ts";
import type { Place, RunRecord } from "../../../../../run/run-record.ts";
import type { SpecSummary } from "../../../../../run/run-summary.ts";
import type { DocumentKey } from "../../../../../run/store/collections.ts";
import { storeOf } from "../../../../../run/store/document-index.ts";
import { changeQuota, decodeQuota, type Quota } from "../../../../../run/store/quota-document.ts";
import type { Saver } from "../../../../../storage/checkpoint/saver.ts";
import { reclaimPermits } from "../../../../../storage/waits/reclaim-permits.ts";

/**
 * A quota permit records an attempt, and can be reclaimed once its run has a later one. A line's holders record a number above this
 * constant, which no run reaches. A permit at or below it is "old": it belongs to a run of release 0.7, or to its descendant.
 */
const maxOldAttempt = 2 ** 30;

export class OldQuotas {
  readonly #saver: Saver;
  readonly #ports: Ports;

  constructor(saver: Saver, ports: Ports) {
    this.#saver = saver;
    this.#ports = ports;
  }

  /** Whether the run or an ancestor has an old permit. It must then skip the line, whose holders may be waiting for that permit. */
  async isExempt({ spec }: RunRecord, place: Place): Promise<boolean> {
    return await this.#isExempt(await this.#read(spec, place), spec, place);
  }

  /** Resolves with whether the run may execute. */
  take({ spec, ticket }: RunRecord, place: Place, isMixed: boolean): Promise<boolean> {
    return this.#change(spec, place, async (quota) => {
      if (!(await this.#hasRoom(quota, spec, place, isMixed))) return false;
      if (isMixed || hasOldPermits(quota)) {
        quota.spansWaits = !place.releasesAtWaits || undefined;
        // The ticket makes every record change the quota. Otherwise a process that has just read the run as failed could remove the
        // permit of its retry.
        const attempt = maxOldAttempt + ((await this.#isExempt(quota, spec, place)) ? -ticket : ticket);
        quota.permits.set(holderOf(spec, place), attempt);
      } else Object.assign(quota, decodeQuota(undefined), { line: undefined });
      return true;
    });
  }

  async isFull({ spec }: RunRecord, place: Place, isMixed: boolean): Promise<boolean> {
    return !(await this.#hasRoom(await this.#read(spec, place), spec, place, isMixed));
  }

  async listHolders(spec: SpecSummary, place: Place): Promise<string[]> {
    return [...(await this.#read(spec, place)).permits.keys()];
  }

  async release(spec: SpecSummary, place: Place): Promise<void> {
    await this.#change(spec, place, async ({ permits }) => permits.delete(holderOf(spec, place)));
  }

  /** Returns whether the quota has a permit for the run. If unused permits could block the run, it first removes them from `quota`. */
  async #hasRoom(quota: Quota, spec: SpecSummary, place: Place, isMixed: boolean): Promise<boolean> {
    const { permits, line } = quota;
    if (permits.has(holderOf(spec, place))) return true;
    if (isMixed ? permits.size >= place.limit : hasOldPermits(quota))
      await reclaimPermits(storeOf<Saver>(this.#saver, spec.runId), quota);
    if (!isMixed && !hasOldPermits(quota)) return true;
    const shared = (await this.#readAncestors(spec)).filter((id) => permits.has(id)).length;
    // Older runs that wait in a process of release 0.7 keep their turn.
    const isOvertaking = line && line.untilMs > this.#ports.clock.wallMs() && line.newestMs < spec.createdAtMs;
    return permits.size - shared < place.limit && (shared > 0 || !isOvertaking);
  }

  async #isExempt(quota: Quota, spec: SpecSummary, place: Place): Promise<boolean> {
    const ids = hasOldPermits(quota) ? [holderOf(spec, place), ...(await this.#readAncestors(spec))] : [];
    return ids.some((id) => (quota.permits.get(id) ?? Number.POSITIVE_INFINITY) <= maxOldAttempt);
  }

  async #readAncestors({ parent }: SpecSummary): Promise<string[]> {
    const ids: string[] = [];
    for (let next = parent; next; next = (await this.#saver.getRun(next.runId, { omitInput: true }))?.spec.parent)
      ids.push(next.runId);
    return ids;
  }

  async #read({ runId }: SpecSummary, { formerId }: Place): Promise<Quota> {
    return decodeQuota(await storeOf<Saver>(this.#saver, runId).getDocument(formerId));
  }

  #change<T>({ runId }: SpecSummary, { formerId }: Place, change: (quota: Quota) => Promise<T>): Promise<T> {
    return changeQuota(storeOf<Saver>(this.#saver, runId), this.#ports.ids, formerId as DocumentKey, change);
  }
}

function holderOf(spec: SpecSummary, { releasesAtWaits }: Place): string {
  return releasesAtWaits ? spec.runId : submittedRunId(spec);
}

function hasOldPermits({ permits }: Quota): boolean {
  return [...permits.values()].some((attempt) => attempt <= maxOldAttempt);
}
