/**
 * A thread's own record of what it has done to its child logs. Those are documents, which a failover can take back without the
 * thread (P32). They would then give a lost child's ID to the next child.
 *
 * A receipt is stored atomically with the work that relies on it, so it costs no request: as a pending write beside a result, and
 * then in the body of each root checkpoint.
 *
 * A replay of unfinished work starts its lost children again, possibly in another order and so under each other's IDs. Anything that
 * is stored after `startChild` may hold the handle, so the next write of any kind records which call the handle stands for.
 */

import { hashJson } from "../../run/request/metadata.ts";
import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import {
  type ChildCallCounts,
  receiptPrefix,
  type StoredReceipts,
} from "../../storage/checkpoint/format/checkpoint-body.ts";
import type { TaskWrites } from "../../storage/checkpoint/saver.ts";

interface ReceiptWrite {
  readonly childCalls?: ChildCallCounts;
  readonly handles?: readonly (readonly [handle: string, call: string])[];
}

export class ThreadReceipts {
  /** The call that each handle stands for, as far as that is stored. */
  #handles: Map<string, string> | undefined;
  /** The other handles, by the root checkpoint of the step that received them. */
  #unstoredHandles: Map<string | null, Map<string, string>> | undefined;
  #childCalls: ChildCallCounts | undefined;
  /** The calls of this attempt, by the ID of each task and the namespace of each subgraph around them. */
  #callsByCaller: Map<string, ChildCallCounts> | undefined;

  /** What the next root checkpoint stores. */
  get current(): StoredReceipts | undefined {
    return this.#childCalls && { childCalls: this.#childCalls };
  }

  /** Continues from a root checkpoint's receipts and pending writes. */
  load(stored: StoredReceipts | undefined, writes: readonly TaskWrites[]): void {
    this.#childCalls = stored?.childCalls;
    this.addStored(writes);
  }

  /** Reads the receipts among writes that the store has accepted. */
  addStored(writes: readonly TaskWrites[]): void {
    for (const { taskId, checkpointId, data } of writes) {
      if (!taskId.startsWith(receiptPrefix)) continue;
      const { childCalls, handles = [] } = decodeValue(data) as ReceiptWrite;
      if (childCalls) this.#childCalls = mergeCounts(this.#childCalls, childCalls);
      this.#handles ??= new Map();
      for (const [handle, call] of handles) {
        this.#handles.set(handle, call);
        this.#unstoredHandles?.get(checkpointId)?.delete(handle);
      }
    }
  }

  /** Whether this attempt has added a handle. */
  get hasHandles(): boolean {
    return this.#unstoredHandles !== undefined;
  }

  /** Call this before a node receives the handle. */
  addHandle(rootCheckpointId: string, handle: string, call: string): void {
    if (this.callOf(handle)) return;
    this.#unstoredHandles ??= new Map();
    const ofStep = this.#unstoredHandles.get(rootCheckpointId) ?? new Map();
    this.#unstoredHandles.set(rootCheckpointId, ofStep.set(handle, call));
  }

  /** Returns the call that stored data may know the handle from. */
  callOf(handle: string): string | undefined {
    return this.#handles?.get(handle);
  }

  /** Returns the receipt that the step's next write must include. Once the step has finished, its count of calls covers them. */
  unstoredHandles(rootCheckpointId: string | null): TaskWrites | undefined {
    const handles = this.#unstoredHandles?.get(rootCheckpointId);
    return handles?.size ? encodeReceipt(rootCheckpointId!, "", { handles: [...handles] }) : undefined;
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
    this.#childCalls = this.#handles = undefined;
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
    return { ...request, writes: [...writes, encodeReceipt(rootCheckpointId, callers[0]!, { childCalls: counts })] };
  }
}

/** A receipt is an object, because coordinators take any array for the result of a node. */
function encodeReceipt(checkpointId: string, caller: string, receipt: ReceiptWrite): TaskWrites {
  // Concurrent requests may be stored in any order, so a receipt must not replace a different one.
  const taskId = receiptPrefix + hashJson([caller, JSON.stringify(receipt)], 16);
  return { ns: "", checkpointId, taskId, path: taskId, kind: "done", data: encodeValue(receipt) };
}

function mergeCounts(known: ChildCallCounts | undefined, added: ChildCallCounts): ChildCallCounts {
  const counts = new Map(known);
  for (const [runId, count] of added) counts.set(runId, Math.max(count, counts.get(runId) ?? 0));
  return [...counts];
}
