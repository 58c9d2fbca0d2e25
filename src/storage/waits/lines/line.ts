/** Grants and releases the permits of one line. Every change is a compare-and-set of the head, so processes may do this concurrently. */

import type { Ports } from "../../../ports.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import { retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import { EntryPicker } from "./entry-picker.ts";
import {
  deleteLineDocument,
  groupOf,
  hasEntries,
  keyGroup,
  type LineEntry,
  type LineHead,
  pageKey,
  readHead,
  type StoredHead,
} from "./line-documents.ts";
import { holdersPerPage, listPageKeys, writeHead } from "./write-head.ts";

/**
 * - `active`: a process is working on the holder, and could crash.
 * - `paused`: the holder is idle until a wake-up, a dispatch or a reminder.
 * - `missing`: the run has been deleted, or is not stored yet.
 */
export type HolderState = "active" | "paused" | "ended" | "missing";

/** `excluded`: the record still waits, because its residency rule keeps it from this process. */
export type ResumeOutcome = "live" | "ended" | "excluded";

export interface LineHost {
  readonly saver: DocumentStore;
  readonly ports: Ports;
  inspect(holder: string, line: string): Promise<HolderState>;
  /** Starts a run that has been given a permit. It must not wait for this line. */
  resume(runId: string, line: string): Promise<ResumeOutcome>;
}

/** What one caller asks of the line. Every request also gives the free permits to waiting runs. */
export interface LineRequest {
  /** Gets a permit if one is free and no run waits. */
  readonly arrival?: LineEntry;
  /** Set if the arrival's run is not stored yet. */
  readonly reservedUntilMs?: number;
  /** Makes a reserving arrival the successor, if this run is still the successor or, without one, the holder. */
  readonly succeeds?: string | undefined;
  /** Rewrites the head even if the arrival holds a permit. A concurrent release, which read the run as ended, then gets a conflict. */
  readonly confirms?: boolean;
  /** A holder that loses its permit without an inspection. */
  readonly released?: string;
  /** Holders that may have ended, or a successor that may have been deleted. */
  readonly suspects?: readonly string[] | "all";
  /** A run that loses its reservation, as the holder or the successor. */
  readonly unreserves?: string;
  /** Reads the first entries even if the line looks full, because a crash may have interrupted a permit transfer. */
  readonly looksAtEntries?: boolean;
  /** Deletes the pages that a crash may have left. */
  readonly deletesUnusedPages?: boolean;
}

export interface LineOutcome {
  readonly holders: ReadonlySet<string>;
  /** The holders that were inspected and are active. */
  readonly active: readonly string[];
  readonly successor: LineHead["successor"];
}

interface Decision extends LineOutcome {
  readonly granted: readonly LineEntry[];
  /** The successor, if it has got the permit without an entry. */
  readonly promoted: string | undefined;
  readonly unusedPageKeys: readonly string[];
  readonly mustRepeat: boolean;
}

/** The most runs that one round starts, or inspects at once. */
const batchSize = 64;

export class Line {
  readonly id: string;
  readonly #host: LineHost;
  readonly #waiting: { readonly request: LineRequest; readonly result: PromiseWithResolvers<LineOutcome> }[] = [];
  #isWorking = false;
  /** The head as this process last read or wrote it. */
  #known: StoredHead | undefined;
  /** False after a decision has failed, because `#known` may then be outdated. */
  #isKnownCurrent = false;
  /** Whether no run waited at the last decision. */
  #wasEmpty = false;
  /** Set after a write with pages has failed. */
  #mayHaveUnusedPages = false;

  constructor(id: string, host: LineHost) {
    this.id = id;
    this.#host = host;
  }

  /** Applies a request to the line. Requests that arrive during a write are batched into the next write. */
  advance(request: LineRequest): Promise<LineOutcome> {
    const result = Promise.withResolvers<LineOutcome>();
    this.#waiting.push({ request, result });
    if (!this.#isWorking) void this.#work();
    return result.promise;
  }

  async #work(): Promise<void> {
    this.#isWorking = true;
    while (this.#waiting.length > 0) {
      const batch = this.#waiting.splice(0);
      try {
        const outcome = await this.#serve(batch.map(({ request }) => request));
        for (const { result } of batch) result.resolve(outcome);
      } catch (thrown) {
        for (const { result } of batch) result.reject(thrown);
      }
    }
    this.#isWorking = false;
  }

  async #serve(requests: readonly LineRequest[]): Promise<LineOutcome> {
    const active: string[] = [];
    for (let round = requests; ; ) {
      const decision = await retryOnConflict(() => this.#decide(round));
      active.push(...decision.active);
      const suspects = decision.promoted === undefined ? [] : [decision.promoted];
      const start = async ({ id, key }: LineEntry) => {
        if ((await this.#host.resume(id, this.id)) === "ended") suspects.push(id);
        await deleteLineDocument(this.#host.saver, key);
      };
      const deletePage = (key: string) => deleteLineDocument(this.#host.saver, key);
      await Promise.all([...decision.granted.map(start), ...decision.unusedPageKeys.map(deletePage)]);
      // A permit that an ended run has left may go to an arrival.
      const arrivals = requests.filter(({ arrival }) => arrival && !decision.holders.has(arrival.id));
      const mustRepeat =
        suspects.length > 0 ||
        (decision.mustRepeat && (arrivals.length > 0 || (await hasEntries(this.#host.saver, this.id))));
      if (!mustRepeat) return { holders: decision.holders, active, successor: decision.successor };
      // A line whose holder lends its permit looks full even if a descendant has room.
      const next = { suspects, looksAtEntries: decision.mustRepeat };
      round = [next, ...arrivals.map(({ suspects: _inspected, ...request }) => request)];
    }
  }

  /** The head is read before the records and entries, so that the write fails if a decision rests on outdated ones. */
  async #decide(requests: readonly LineRequest[]): Promise<Decision> {
    const { saver } = this.#host;
    const listsPages = this.#mayHaveUnusedPages || requests.some(({ deletesUnusedPages }) => deletesUnusedPages);
    const listedPageKeys = listsPages ? await listPageKeys(saver, this.id) : [];
    const stored = await this.#readHead(requests);
    const { head } = stored;
    const holders = new Set(head.holders);
    const active = await this.#removeEnded(holders, head, requests);
    const freed = head.holders.length - holders.size;
    let { limit, isKey } = head;
    let reservedUntilMs = freed > 0 ? undefined : head.reservedUntilMs;
    let successor = (await this.#keepsSuccessor(head, requests)) ? head.successor : undefined;
    let mustWrite = freed > 0 || successor !== head.successor;
    const hasRoom = (entry: LineEntry) =>
      holders.has(entry.id) ||
      holders.size - (entry.ancestors?.filter((id) => holders.has(id)).length ?? 0) < entry.limit;
    const take = (entry: LineEntry) => {
      holders.add(entry.id);
      [limit, mustWrite] = [entry.limit, true];
      isKey = groupOf(entry.key) === keyGroup || undefined;
    };

    const highestLimit = requests.reduce((most, { arrival }) => Math.max(most, arrival?.limit ?? 0), limit);
    const pageSize = Math.min(batchSize, Math.max(1, highestLimit - holders.size)) + 1;
    const picker = new EntryPicker(storeOf(saver, this.id), this.id, head.rotation, pageSize);
    const granted: LineEntry[] = [];
    // A permit that stays free causes a look at the entries after the write. If none is expected, that look is enough.
    const onlyFrees =
      freed > 0 && !successor && !head.rotation && requests.every(({ released, arrival }) => released && !arrival);
    const mayGrant =
      !(onlyFrees && this.#wasEmpty) &&
      (freed > 0 || holders.size < Math.max(1, highestLimit) || requests.some(({ looksAtEntries }) => looksAtEntries));
    const isBlocking = ({ blocksUntilMs = 0 }: LineEntry) => blocksUntilMs > this.#host.ports.clock.wallMs();
    while (mayGrant && granted.length < batchSize) {
      const entry = await picker.pick((next) => !isBlocking(next) && hasRoom(next));
      if (!entry) break;
      take(entry);
      granted.push(entry);
    }
    const promoted = holders.size === 0 ? successor?.id : undefined;
    if (promoted !== undefined) {
      holders.add(promoted);
      reservedUntilMs = successor!.reservedUntilMs;
    }
    for (const { arrival, confirms, succeeds, reservedUntilMs: untilMs } of requests) {
      if (!arrival) continue;
      const isNext = succeeds !== undefined && (successor ? successor.id === succeeds : holders.has(succeeds));
      if (isNext && granted.length === 0)
        [successor, mustWrite] = [{ id: arrival.id, reservedUntilMs: untilMs! }, true];
      const mayOvertake = picker.isEmpty || arrival.ancestors?.some((id) => holders.has(id));
      const isConfirmed = untilMs === undefined && (confirms || reservedUntilMs !== undefined);
      if (!(holders.has(arrival.id) ? isConfirmed : mayOvertake && hasRoom(arrival))) continue;
      take(arrival);
      reservedUntilMs = untilMs;
    }

    if (successor && holders.has(successor.id)) successor = undefined;
    this.#wasEmpty = picker.isEmpty && requests.every(({ arrival }) => !arrival || holders.has(arrival.id));

    // See `listPageKeys`.
    mustWrite ||= stored.version !== null && this.#findUnused(listedPageKeys, stored).length > 0;
    const next = { limit, holders: [...holders], isKey, reservedUntilMs, successor, rotation: picker.rotation };
    const current = mustWrite ? await this.#writeHead(stored, next) : stored;
    [this.#known, this.#isKnownCurrent, this.#mayHaveUnusedPages] = [current, true, false];
    const unusedPageKeys = this.#findUnused([...listedPageKeys, ...this.#pageKeysOf(stored)], current);
    // A permit that stays free needs another round: a run may have stored its entry after the listing, and seen the head still full.
    const mustRepeat = freed > granted.length || granted.length === batchSize;
    return { holders, active, successor, granted, promoted, unusedPageKeys, mustRepeat };
  }

  #writeHead(stored: StoredHead, next: LineHead): Promise<StoredHead> {
    this.#mayHaveUnusedPages ||= stored.pages.length > 0 || next.holders.length > holdersPerPage;
    return writeHead(this.#host.saver, this.#host.ports.ids, this.id, stored, next);
  }

  #pageKeysOf({ pages }: StoredHead): string[] {
    return pages.map(({ id }) => pageKey(this.id, id));
  }

  #findUnused(pageKeys: readonly string[], stored: StoredHead): string[] {
    const used = new Set(this.#pageKeysOf(stored));
    return [...new Set(pageKeys)].filter((key) => !used.has(key));
  }

  /** Releases use the cached head without a read. They always write, so the compare-and-set detects an outdated head. */
  async #readHead(requests: readonly LineRequest[]): Promise<StoredHead> {
    const known = this.#isKnownCurrent ? this.#known : undefined;
    this.#isKnownCurrent = false;
    if (known && requests.every(({ released }) => released && known.head.holders.includes(released))) return known;
    this.#known = await readHead(this.#host.saver, this.id, this.#known);
    return this.#known;
  }

  /** False if the successor was never stored, or has been deleted. */
  async #keepsSuccessor({ successor }: LineHead, requests: readonly LineRequest[]): Promise<boolean> {
    if (!successor || requests.some(({ unreserves }) => unreserves === successor.id)) return false;
    const isSuspect = requests.some(({ suspects }) => suspects !== "all" && suspects?.includes(successor.id));
    if (!isSuspect || successor.reservedUntilMs > this.#host.ports.clock.wallMs()) return true;
    return (await this.#host.inspect(successor.id, this.id)) !== "missing";
  }

  /** Removes released and ended holders from `holders`, and returns the inspected ones that are still active. */
  async #removeEnded(holders: Set<string>, head: LineHead, requests: readonly LineRequest[]): Promise<string[]> {
    for (const { released, unreserves } of requests) {
      if (released) holders.delete(released);
      if (unreserves && head.reservedUntilMs) holders.delete(unreserves);
    }
    const named = new Set(requests.flatMap(({ suspects = [] }) => (suspects === "all" ? head.holders : suspects)));
    const suspects = [...named].filter((id) => holders.has(id));
    const isReserved = (head.reservedUntilMs ?? 0) > this.#host.ports.clock.wallMs();
    const active: string[] = [];
    const inspect = async (id: string) => {
      const state = await this.#host.inspect(id, this.id);
      if (state === "active" || (state === "missing" && isReserved)) active.push(id);
      else if (state !== "paused") holders.delete(id);
    };
    while (suspects.length > 0) await Promise.all(suspects.splice(0, batchSize).map(inspect));
    return active;
  }
}
