/**
 * A thread's own record of what it has done to its signal inbox and its child logs. Those are documents, which a failover can
 * take back without the thread (P32). They would then offer a signal again, or give a lost child's ID to the next child.
 *
 * A receipt is stored atomically with the work that relies on it, so it costs no request: as a pending write beside a result, and
 * then in the body of each root checkpoint. A signal needs no pending write, because its delivery names it.
 */

import { hashJson } from "../../run/request/metadata.ts";
import type { ChildCallCounts, StoredReceipts } from "../../storage/checkpoint/checkpoint-body.ts";
import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { TaskWrites } from "../../storage/checkpoint/saver.ts";
import { maxPendingSignals, receiptOf } from "../../storage/waits/signal-inbox.ts";

const taskIdPrefix = "__receipt__";

export class ThreadReceipts {
  #signals: readonly string[] | undefined;
  #childCalls: ChildCallCounts | undefined;
  /** The calls of this attempt, by the ID of each task and the namespace of each subgraph around them. */
  #callsByCaller: Map<string, ChildCallCounts> | undefined;

  /** What the next root checkpoint stores. */
  get current(): StoredReceipts | undefined {
    return (this.#signals ?? this.#childCalls) && { signals: this.#signals, childCalls: this.#childCalls };
  }

  /** Continues from a root checkpoint's receipts and pending writes. */
  load(stored: StoredReceipts | undefined, writes: readonly TaskWrites[]): void {
    this.#signals = stored?.signals;
    this.#childCalls = stored?.childCalls;
    for (const { taskId, data } of writes)
      if (taskId.startsWith(taskIdPrefix))
        this.#childCalls = mergeCounts(this.#childCalls, (decodeValue(data) as StoredReceipts).childCalls ?? []);
  }

  /** Call this once the signal's delivery is stored. */
  addSignal(signalId: string): void {
    if (this.hasSignal(signalId)) return;
    this.#signals = [...(this.#signals ?? []), receiptOf(signalId)].slice(-maxPendingSignals);
  }

  hasSignal(signalId: string): boolean {
    return this.#signals?.includes(receiptOf(signalId)) === true;
  }

  /** Notes calls that a replay would repeat until one of their callers has stored its result. */
  addChildCalls(counts: ChildCallCounts, callers: readonly string[]): void {
    this.#childCalls = mergeCounts(this.#childCalls, counts);
    this.#callsByCaller ??= new Map();
    for (const caller of callers) this.#callsByCaller.set(caller, mergeCounts(this.#callsByCaller.get(caller), counts));
  }

  /** Returns how many calls the parent's log must hold. */
  childCallCount(parentRunId: string): number {
    return new Map(this.#childCalls).get(parentRunId) ?? 0;
  }

  /** New input starts its children in a log of its own. */
  forgetChildCalls(): void {
    this.#childCalls = undefined;
  }

  /** Adds the receipt for the results in a request, and for the checkpoint of subgraph `ns` if the request has one. */
  attachTo<Request extends { readonly writes?: readonly TaskWrites[] }>(
    request: Request,
    rootCheckpointId: string | null,
    ns?: string,
  ): Request {
    const calls = this.#callsByCaller;
    if (!calls || !rootCheckpointId || ns === "") return request;
    const { writes = [] } = request;
    const finished = writes.flatMap(({ kind, taskId }) => (kind === "done" ? taskId : []));
    const callers = finished.concat(ns ?? []).filter((caller) => calls.has(caller));
    if (callers.length === 0) return request;
    const counts = callers.map((caller) => calls.get(caller)!).reduce(mergeCounts);
    // Concurrent requests may be stored in any order, so a receipt must not replace a different one.
    const taskId = taskIdPrefix + hashJson([callers[0]!, counts.join()], 16);
    const location = { ns: "", checkpointId: rootCheckpointId, taskId, path: taskId };
    // Coordinators of every release since 0.2 take any array for the result of a node.
    const data = encodeValue({ childCalls: counts } satisfies StoredReceipts);
    return { ...request, writes: [...writes, { ...location, kind: "done", data }] };
  }
}

function mergeCounts(known: ChildCallCounts | undefined, added: ChildCallCounts): ChildCallCounts {
  const counts = new Map(known);
  for (const [runId, count] of added) counts.set(runId, Math.max(count, counts.get(runId) ?? 0));
  return [...counts];
}
