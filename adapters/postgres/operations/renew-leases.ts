/** Renews leases in batches, without letting one locked thread fail the others. */

import { AgentmaticError } from "../../../src/errors.ts";
import type { RenewRequest, RenewResult } from "../../../src/storage/checkpoint/saver.ts";
import { fencedOutResult } from "../../../src/storage/checkpoint/store-errors.ts";
import { findLockedThreads } from "../batching/find-locked-threads.ts";
import { renewParameters } from "../batching/statement-parameters.ts";
import { maxBatchEntries } from "../batching/write-batchers.ts";
import { renewFields } from "../sql/fenced-writes.ts";
import { nameRows } from "../sql/rows.ts";
import type { StoreContext } from "../store-context.ts";

export async function renewLeases(
  store: StoreContext,
  batch: readonly RenewRequest[],
): Promise<readonly RenewResult[]> {
  await store.ready();
  const results: RenewResult[] = [];
  for (let from = 0; from < batch.length; from += maxBatchEntries) {
    const part = batch.slice(from, from + maxBatchEntries);
    results.push(...(await send(store, part).catch((thrown) => retryWithoutLockedThreads(store, part, thrown))));
  }
  return results;
}

async function send(store: StoreContext, part: readonly RenewRequest[]): Promise<RenewResult[]> {
  const rows = await store.client.run(store.statements.renew, renewParameters(part), { urgent: true });
  const held = new Map(nameRows(renewFields, rows).map((row) => [Number(row.ordinal), row.cancelRequested === true]));
  return part.map(({ fence }, index) => {
    const cancelRequested = held.get(index + 1);
    return cancelRequested === undefined ? fencedOutResult(fence) : { ok: true, cancelRequested };
  });
}

async function retryWithoutLockedThreads(
  store: StoreContext,
  part: readonly RenewRequest[],
  thrown: unknown,
): Promise<RenewResult[]> {
  const locked = await findLockedThreads(
    store,
    part.map(({ fence }) => fence.threadId),
    thrown,
  );
  if (locked.size === 0) throw thrown;
  const free = await send(
    store,
    part.filter(({ fence }) => !locked.has(fence.threadId)),
  );
  const error = AgentmaticError.from(thrown);
  return part.map(({ fence }) => (locked.has(fence.threadId) ? { ok: false, error } : free.shift()!));
}
