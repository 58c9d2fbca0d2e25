/** Detects the processes that still use a store. An idle app, worker or edge worker writes nothing, so it goes unnoticed. */

import { AgentmaticError } from "../errors.ts";
import { sleep, type Timers } from "../ports.ts";
import { readDocumentVersion } from "../run/store/document-scans-and-updates.ts";
import { eachRun, maxRunsPerQuery } from "../run/store/run-store-interface.ts";
import type { Saver } from "../storage/checkpoint/saver.ts";
import { encryptedStoreOf } from "../storage/saver-wrappers/transform/content-transform-interface.ts";
import { migrationLeaseKey, migrationRunningError } from "./migration-lease.ts";

/** Longer than the default interval of every heartbeat and lease renewal, of which a graph with only a checkpointer has the longest. */
const watchMs = 5_000;

/**
 * Watches the heartbeats and leases, if there are any.
 *
 * @throws `FailedPrecondition` if one advances, or a new one appears.
 */
export async function checkStopped(saver: Saver, timers: Timers): Promise<void> {
  // Counters are not encrypted.
  const store = encryptedStoreOf(saver)?.ciphertext ?? saver;
  const before = await readCounters(store);
  if (before.size === 0) return;
  await sleep(timers, watchMs);
  for (const [name, counter] of await readCounters(store)) {
    if (before.get(name) === counter) continue;
    if (name === migrationLeaseKey) throw migrationRunningError();
    const text = `The store is still in use: ${name} has just advanced. Stop every app, server, worker and peer that uses it, and migrate again.`;
    throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "store-in-use" } });
  }
}

async function readCounters(store: Saver): Promise<Map<string, number | string>> {
  const counters = new Map<string, number | string>();
  const lease = await readDocumentVersion(store, migrationLeaseKey);
  if (lease !== undefined) counters.set(migrationLeaseKey, lease);
  for (const { id, beat } of await store.members()) counters.set(`the heartbeat of process ${id}`, beat);
  const query = { statuses: ["running"], omitInput: true, limit: maxRunsPerQuery } as const;
  for await (const { spec, state } of eachRun(store, query))
    counters.set(`the lease of run ${spec.runId}`, state.lease);
  return counters;
}
