/**
 * The input that waits for a sleeping thread, in one document per thread. A store runs a thread's runs strictly in order, so
 * such a run ends as held to make way for the wake run, and a wake run of its own applies the input later.
 */
import { AgentmaticError } from "../../../errors.ts";
import type { Ids } from "../../../ports.ts";
import { isHeldRun, isStrayWake, wakeRunId } from "../../../run/chain-links.ts";
import { isTerminal } from "../../../run/run-record.ts";
import { type DocumentKey, writeDocument } from "../../../run/store/collections.ts";
import { readVersionedDocument, retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import {
  type DocumentStore,
  damagedDocument,
  heldPrefix,
  maxLargeDocumentBytes,
  type StoredDocument,
} from "../../../run/store/document-store-interface.ts";
import type { RunStore } from "../../../run/store/run-store-interface.ts";

/**
 * Admission enforces this on a thread that is known to wait. The document has room for a coordinator's whole queue, because any number
 * of runs can be accepted behind a run that pauses only later.
 */
export const maxHeldRuns = 500;
/** Leaves room in the document to mark every run as displaced. */
const maxHeldBytes = maxLargeDocumentBytes * 0.9;
const format = 1;

export interface HeldRun {
  readonly runId: string;
  /** The ticket with which the input was admitted. Absent before release 0.4. */
  readonly ticket?: number;
  /** The entry's `runId` before a wake run found the thread waiting again and took over the entry. */
  readonly previousId?: string | undefined;
  /** When the run's timeout expires, in Unix milliseconds. */
  readonly expiresAtMs?: number | undefined;
  /** Set by a later run with `whenBusy` `interrupt` or `rollback`. */
  readonly displaced?: true;
}

export class HeldRunQueue {
  readonly #store: DocumentStore & RunStore;
  readonly #threadId: string;
  readonly #key: DocumentKey;
  readonly #ids: Ids;

  constructor(store: DocumentStore & RunStore, threadId: string, ids: Ids) {
    this.#store = store;
    this.#threadId = threadId;
    this.#key = `${heldPrefix}${threadId}`;
    this.#ids = ids;
  }

  /** Returns the runs in admission order. The first is still pending, but later ones may have been cancelled. */
  async list(): Promise<readonly HeldRun[]> {
    return await this.#skipFinished(decodeHeldRuns(await this.#store.getDocument(this.#key)));
  }

  /** Adds a run, in the place of `previousId` if that is listed. Throws `ResourceExhausted` if the queue is full. */
  async add(run: HeldRun, previousId: string | undefined): Promise<void> {
    await this.#update(async (listed) => {
      const index = listed.findIndex(({ runId }) => runId === previousId || (previousId && runId === run.runId));
      if (index >= 0) {
        const { runId, ...entry } = listed[index]!;
        return listed.with(index, { ...entry, ...(runId !== run.runId && { previousId: runId }), runId: run.runId });
      }
      // An entry for this ID may be left from an admission that a failover has lost.
      const runs = listed.filter(({ runId }) => runId !== run.runId);
      if (fits([...runs, run])) return insertByTicket(runs, run);
      const pending = await this.#filterPending(runs);
      if (fits([...pending, run])) return insertByTicket(pending, run);
      throw this.#fullError(pending.length);
    });
  }

  /** Returns `ResourceExhausted` unless there is room for these runs too. */
  async findRefusal(arriving: readonly HeldRun[]): Promise<AgentmaticError | undefined> {
    const hasRoom = (runs: readonly HeldRun[]) => runs.length <= maxHeldRuns;
    const listed = decodeHeldRuns(await this.#store.getDocument(this.#key)).filter(
      (run) => !arriving.some(({ runId }) => runId === run.runId),
    );
    if (hasRoom([...listed, ...arriving])) return undefined;
    const runs = [...(await this.#filterPending(listed)), ...arriving];
    return hasRoom(runs) ? undefined : this.#fullError(runs.length - 1);
  }

  async #filterPending(runs: readonly HeldRun[]): Promise<HeldRun[]> {
    const pending: HeldRun[] = [];
    for (const run of runs) if (await this.#isPending(run)) pending.push(run);
    return pending;
  }

  #fullError(count: number): AgentmaticError {
    const text = `Thread ${this.#threadId} already holds ${count} queued runs. Cancel some, or submit this run later.`;
    return new AgentmaticError("ResourceExhausted", text, { details: { limit: "held-runs" } });
  }

  /** Lists a run whose entry a failover has lost. It had a place, so the limits do not apply. */
  async restore(run: Omit<HeldRun, "ticket">): Promise<void> {
    let first = await this.#store.getRun(run.runId);
    while (first?.spec.chain?.link === "wake") first = await this.#store.getRun(first.spec.chain.after);
    if (!first) return;
    const { ticket } = first;
    await this.#update(async (runs) => {
      const isListed = runs.some(({ runId }) => runId === run.runId || runId === wakeRunId(run.runId));
      return isListed ? runs : insertByTicket(runs, { ...run, ticket });
    });
  }

  async displaceAll(): Promise<void> {
    await this.#update(async (runs) => runs.map((run) => ({ ...run, displaced: true })));
  }

  /** Like `list`, and removes the runs that have had their turn. */
  async prune(): Promise<readonly HeldRun[]> {
    let removed: readonly HeldRun[] = [];
    const kept = await this.#update(async (runs) => {
      const rest = await this.#skipFinished(runs);
      removed = runs.slice(0, runs.length - rest.length);
      return rest;
    });
    // A failover may have taken a run's turn back just before its entry was removed (P32).
    const pending = await this.#skipFinished(removed);
    for (const run of pending) await this.restore(run);
    return pending.length > 0 ? await this.list() : kept;
  }

  async #skipFinished(runs: readonly HeldRun[]): Promise<readonly HeldRun[]> {
    for (const [index, run] of runs.entries()) {
      if (await this.#isPending(run)) return index ? runs.slice(index) : runs;
      // The earlier ID is pending only if a failover has lost the wake run that renamed the entry.
      const earlier = run.previousId !== undefined && { ...run, runId: run.previousId, previousId: undefined };
      if (earlier && (await this.#isPending(earlier))) return [earlier, ...runs.slice(index + 1)];
    }
    return [];
  }

  /** Whether the listed run has yet to finish its turn. A stale worker can write to the list, so the run records decide. */
  async #isPending({ runId }: HeldRun): Promise<boolean> {
    const run = await this.#store.getRun(runId, { omitInput: true });
    if (run?.spec.threadId !== this.#threadId) return false;
    if (!isHeldRun(run)) return !isTerminal(run.state.status);
    const next = await this.#store.getRun(wakeRunId(runId), { omitInput: true });
    return !next || isStrayWake(run, next) || (await this.#isPending(next.spec));
  }

  #update(change: (runs: readonly HeldRun[]) => Promise<readonly HeldRun[]>): Promise<readonly HeldRun[]> {
    return retryOnConflict(async () => {
      const key = this.#key;
      const stored = await this.#store.getDocument(key);
      const before = decodeHeldRuns(stored);
      const runs = await change(before);
      if (runs.length === 0) {
        if (stored) await this.#store.deleteDocument(key, stored.version);
      } else if (runs !== before) {
        const expected = stored?.version ?? null;
        await writeDocument(this.#store, { key, version: this.#ids.next(), expected, value: encode(runs) });
      }
      return runs;
    });
  }
}

/** Whether the run must end without applying its input, and so need not wait for its turn. */
export function isAbandoned({ displaced, expiresAtMs = Number.POSITIVE_INFINITY }: HeldRun, nowMs: number): boolean {
  return displaced === true || expiresAtMs <= nowMs;
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeHeldRuns(document: StoredDocument | undefined): readonly HeldRun[] {
  if (!document) return [];
  const { runs } = readVersionedDocument(document, format);
  if (Array.isArray(runs) && runs.every((run) => typeof run?.runId === "string")) return runs;
  throw damagedDocument(document.key);
}

/** Runs normally arrive in order. After a failover, a worker that has lost its claim may have added a later one first. */
function insertByTicket(runs: readonly HeldRun[], run: HeldRun): readonly HeldRun[] {
  const { ticket = Number.POSITIVE_INFINITY } = run;
  return runs.toSpliced(runs.findLastIndex((other) => (other.ticket ?? 0) <= ticket) + 1, 0, run);
}

function fits(runs: readonly HeldRun[]): boolean {
  return encode(runs).length <= maxHeldBytes;
}

function encode(runs: readonly HeldRun[]): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ format, runs }));
}
