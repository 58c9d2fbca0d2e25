/** Enforces `maxWaiting` and a queue key's `waiting` for lines. Each process recounts the entries at times, and adds its own admissions. */

import { AgentmaticError } from "../../../../errors.ts";
import type { Clock } from "../../../../ports.ts";
import { keyOf, type Place, priorities, type RunSpec } from "../../../../run/run-record.ts";
import { storeOf } from "../../../../run/store/document-index.ts";
import { eachDocumentPage } from "../../../../run/store/document-scans-and-updates.ts";
import { maxDocumentsPerQuery } from "../../../../run/store/document-store-interface.ts";
import { isThrottle } from "../../../../run/throttle.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import { entriesOf, queueGroup, readHolders } from "../../../../storage/waits/lines/line-documents.ts";
import { createLruCache, type LruCache } from "../../../../util/create-lru-cache.ts";
import { addAncestors } from "./add-ancestors.ts";

interface Count {
  /** The entries, less the free permits. */
  stored: Promise<number> | undefined;
  countedAtMs: number;
  /** The admissions that `stored` may lack. */
  added: number;
  /** The admissions that have yet to pass the gate. */
  pending: number;
}

/** A recount follows once this fraction of the bound has been admitted, so the amortized cost per run is constant. */
const recountShare = 0.05;
const retryAfterMs = 1_000;
/** A full line is recounted after this time multiplied by its bound. */
const recountMsPerEntry = 0.1;
const maxCounts = 1_000;

export class WaitingCounts {
  readonly #store: Saver;
  readonly #clock: Clock;
  readonly #counts: LruCache<Count> = createLruCache(maxCounts);

  constructor(store: Saver, clock: Clock) {
    this.#store = store;
    this.#clock = clock;
  }

  /**
   * Counts a new run, and adds to `onPassed` what to call once it has passed the gate or been refused.
   *
   * @throws `ResourceExhausted` if one of its lines is full.
   */
  async admit(
    spec: RunSpec,
    bounds: { line?: number | undefined; throttle?: number | undefined; queueKey?: number | undefined },
    submittedBy: string | undefined,
    onPassed: (() => void)[],
  ): Promise<void> {
    // A child or a submission of a holder, or of its descendants, is always accepted. The holder waits for that admission, so a refusal
    // could block the line for ever.
    const hasRoom = async (place: Place, prefixes: readonly string[], bound: number) =>
      place.ancestors !== undefined ||
      (await this.#add(place, prefixes, bound, onPassed)) ||
      (submittedBy !== undefined && (await this.#isWithinHolder(submittedBy, place)));
    for (const place of spec.places ?? []) {
      const all = [entriesOf(place.line)];
      const [kind, bound] = isThrottle(place) ? ["throttle of", bounds.throttle] : ["concurrency limit", bounds.line];
      if (bound && !place.isKey && !(await hasRoom(place, all, bound)))
        throw fullError(`The ${kind} "${place.name}" has ${bound} waiting runs. Retry later or raise its maxWaiting.`);
      const own = place.isKey ? all : priorities.map((priority) => `${all[0]}${queueGroup(spec, priority)}/`);
      if (bounds.queueKey !== undefined && !(await hasRoom(place, own, bounds.queueKey)))
        throw fullError(
          `Queue key "${keyOf(spec)}" has reached its limit of ${bounds.queueKey} waiting runs. Retry later or raise the limit.`,
        );
    }
  }

  /** Whether the run or one of its ancestors holds a permit of the line. */
  async #isWithinHolder(runId: string, place: Place): Promise<boolean> {
    const { ancestors = [] } = await addAncestors(this.#store, { parent: { runId } }, place);
    return ancestors.length > 0 && (await readHolders(this.#store, place.line)).some((id) => ancestors.includes(id));
  }

  async #add(place: Place, prefixes: readonly string[], bound: number, onPassed: (() => void)[]): Promise<boolean> {
    const count = this.#open(prefixes[0]!);
    const nowMs = this.#clock.monotonicMs();
    const isFull = (stored: number) => stored + count.added >= bound;
    const known = await count.stored?.catch(() => undefined);
    const isOld = nowMs - count.countedAtMs >= bound * recountMsPerEntry;
    const isStale =
      known === undefined || (isFull(known) ? isOld : count.added - count.pending >= bound * recountShare);
    // Concurrent admissions share one count.
    if (!count.stored || (isStale && count.countedAtMs <= nowMs)) {
      Object.assign(count, { added: count.pending, countedAtMs: Number.POSITIVE_INFINITY });
      count.stored = this.#read(place, prefixes, bound).finally(() => {
        count.countedAtMs = this.#clock.monotonicMs();
      });
    }
    if (isFull(await count.stored)) return false;
    count.added++;
    count.pending++;
    onPassed.push(() => count.pending--);
    return true;
  }

  #open(name: string): Count {
    const count = this.#counts.get(name) ?? { stored: undefined, countedAtMs: 0, added: 0, pending: 0 };
    this.#counts.set(name, count);
    return count;
  }

  async #read({ line, limit }: Place, prefixes: readonly string[], bound: number): Promise<number> {
    let entries = Math.min(0, (await readHolders(this.#store, line)).length - limit);
    for (const prefix of prefixes)
      for await (const page of eachDocumentPage(storeOf(this.#store, line), prefix, {
        limit: maxDocumentsPerQuery,
        omitValues: true,
      })) {
        entries += page.length;
        if (entries >= bound) return entries;
      }
    return entries;
  }
}

function fullError(text: string): AgentmaticError {
  return new AgentmaticError("ResourceExhausted", text, { retryAfterMs });
}
