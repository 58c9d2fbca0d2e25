/** Keeps a process from starting on a store whose unfinished runs it could never continue. */
import { AgentmaticError } from "../../src/errors.ts";
import type { RunRecord } from "../../src/run/run-record.ts";
import { zoneStores } from "../../src/run/store/document-index.ts";
import { isUnreadable } from "../../src/run/store/document-scans-and-updates.ts";
import { eachRun, maxRunsPerQuery, type RunQuery } from "../../src/run/store/run-store-interface.ts";
import { isInStoreZone, type ProcessLocation } from "../../src/scheduler/cleanup/is-in-store-zone.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import type { SearchHit } from "../../src/storage/checkpoint/search-index-interface.ts";
import { keyIdOf } from "../../src/storage/saver-wrappers/encryption/cipher.ts";
import { encryptedStoreOf } from "../../src/storage/saver-wrappers/transform/content-transform-interface.ts";
import { keepsThreadStatus } from "../../src/storage/search/scanning-index.ts";
import { copyMarkerKey } from "../../src/storage/store-copy/bulk-access-interface.ts";
import { eachItem, eachPage } from "../../src/util/each-page.ts";

const sampleSize = 20;
const copyCommand = '"agentmatic store copy --from URL --to NEW_URL"';

/**
 * Samples the runs of each store in this process's zone. Only if one is unreadable, or with `isThorough`, does it look through all
 * unfinished runs.
 *
 * @throws `FailedPrecondition` if a key was added, removed or replaced, or if a copy to the store has not finished.
 */
export async function checkStoreReadable(saver: Saver, location: ProcessLocation, isThorough = false): Promise<void> {
  for (const store of zoneStores(saver)) {
    if (!store.shared) continue;
    const raw = encryptedStoreOf(store)?.ciphertext ?? store;
    if (await raw.getDocument(copyMarkerKey)) {
      const text = `The store is an unfinished copy. Run ${copyCommand} again.`;
      throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "unfinished-copy" } });
    }
    if (await isInStoreZone(location, store)) await checkKeys(store, raw, isThorough);
  }
}

async function checkKeys(store: Saver, raw: Saver, isThorough: boolean): Promise<void> {
  // A corrupt record must not keep the other runs from continuing.
  const list = (query: RunQuery) => raw.listRuns({ ...query, omitInput: true }).catch(ifUnreadable([]));
  // The newest run has the newest key, which a rollback of the configuration removes.
  const [newest] = (await raw.searchIndex?.runs({ terms: [], limit: 1 }).catch(ifUnreadable([]))) ?? [];
  const newestRun = newest && (await raw.getRun(newest.id, { omitInput: true }).catch(ifUnreadable(undefined)));
  const sample = [
    ...(await list({ limit: sampleSize })),
    ...(await list({ limit: sampleSize, statuses: ["queued", "running"] })),
    ...(newestRun ? [newestRun] : []),
  ];
  if (!isThorough && (await findKeyProblems(store, sample)).size === 0) return;
  const waitingThreads = await listWaitingThreads(raw).catch(ifUnreadable(undefined));
  const query = { limit: maxRunsPerQuery, statuses: ["queued", "running", "interrupted"] } as const;
  for await (const page of eachPage<RunRecord>((last) => list({ ...query, ...(last && { after: last.spec.runId }) }))) {
    const problems = await findKeyProblems(store, [...sample, ...page]);
    for (const run of page) {
      const problem = problems.get(keyOf(run));
      if (!problem || (await hasEndedSince(raw, run, waitingThreads))) continue;
      const text = `The store has unfinished runs that this process cannot read, such as ${run.spec.runId}: ${problem}`;
      throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "unreadable-runs" } });
    }
  }
}

/** Returns the cause and the fix for each key ID that none of these runs can be read with. Plain runs have the ID "". */
async function findKeyProblems(store: Saver, runs: readonly RunRecord[]): Promise<Map<string, string>> {
  const keyIds = encryptedStoreOf(store)?.keyIds ?? [""];
  const problems = new Map<string, string>();
  for (const [key, ofKey] of Map.groupBy(runs, keyOf)) {
    if (keyIds.includes(key) && (key === "" || (await canReadAny(store, ofKey)))) continue;
    problems.set(key, describeProblem(key, keyIds.includes(key)));
  }
  return problems;
}

function describeProblem(key: string, isKeySet: boolean): string {
  if (key === "")
    return `they are not encrypted. Start without AGENTMATIC_ENCRYPTION_KEYS, or keep it set and encrypt the store with ${copyCommand}.`;
  if (!isKeySet) return `they need encryption key ${key}. Add it to AGENTMATIC_ENCRYPTION_KEYS.`;
  return `another key with the ID ${key} encrypted them. Restore that key in AGENTMATIC_ENCRYPTION_KEYS.`;
}

async function canReadAny(store: Saver, runs: readonly RunRecord[]): Promise<boolean> {
  for (const { spec } of runs.slice(0, sampleSize))
    if (await store.getRun(spec.runId, { omitInput: true }).then(() => true, ifUnreadable(false))) return true;
  return false;
}

/** Spares a query for each pause of a finished run. Returns undefined for a store without an index. */
async function listWaitingThreads({ searchIndex }: Saver): Promise<ReadonlySet<string> | undefined> {
  if (!searchIndex) return undefined;
  const query = { terms: [], statuses: ["interrupted", "busy"], limit: maxRunsPerQuery } as const;
  const threadIds = new Set<string>();
  for await (const { id } of eachItem<SearchHit>((after) => searchIndex.threads({ ...query, after })))
    threadIds.add(id);
  return threadIds;
}

/** A finished run leaves an `interrupted` record for each of its pauses. */
async function hasEndedSince(raw: Saver, run: RunRecord, waitingThreads?: ReadonlySet<string>): Promise<boolean> {
  const { threadId } = run.spec;
  if (run.state.status !== "interrupted") return false;
  if (waitingThreads?.has(threadId) === false) return true;
  const statuses = ["succeeded", "failed", "cancelled", "dead"] as const;
  for await (const other of eachRun(raw, { threadId, statuses, omitInput: true, limit: maxRunsPerQuery }))
    if (other.ticket > run.ticket && !keepsThreadStatus(other)) return true;
  return false;
}

function keyOf({ spec }: RunRecord): string {
  return (spec.settings && keyIdOf(spec.settings)) ?? "";
}

function ifUnreadable<T>(fallback: T): (thrown: unknown) => T {
  return (thrown) => {
    if (isUnreadable(thrown)) return fallback;
    throw thrown;
  };
}
