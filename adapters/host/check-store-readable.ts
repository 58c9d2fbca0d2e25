/** Keeps a process from starting on a store whose unfinished runs it could never continue. */
import { AgentmaticError } from "../../src/errors.ts";
import type { RunRecord } from "../../src/run/run-record.ts";
import { zoneStores } from "../../src/run/store/document-index.ts";
import { isUnreadable } from "../../src/run/store/document-scans-and-updates.ts";
import { eachRun, maxRunsPerQuery, type RunQuery } from "../../src/run/store/run-store-interface.ts";
import { isInStoreZone, type ProcessLocation } from "../../src/server/runs-service/is-in-store-zone.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { keyIdOf } from "../../src/storage/saver-wrappers/encryption/cipher.ts";
import { encryptedStoreOf } from "../../src/storage/saver-wrappers/transform/content-transform-interface.ts";
import { copyMarkerKey } from "../../src/storage/store-copy/bulk-access-interface.ts";

const sampleSize = 20;
const copyCommand = '"agentmatic store copy --from URL --to NEW_URL"';

/**
 * Samples the first runs of each store in this process's zone. Only if one is unreadable, or with `isThorough`, does it look for an
 * unfinished one among up to 1,000 queued, running and paused records.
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
  const sample = [
    ...(await list({ limit: sampleSize })),
    ...(await list({ limit: sampleSize, statuses: ["queued", "running"] })),
  ];
  if (!isThorough && (await findKeyProblems(store, sample)).size === 0) return;
  const open = [
    ...(await list({ limit: maxRunsPerQuery, statuses: ["queued", "running"] })),
    ...(await list({ limit: maxRunsPerQuery, statuses: ["interrupted"] })),
  ];
  const problems = await findKeyProblems(store, [...sample, ...open]);
  for (const run of open) {
    const problem = problems.get(keyOf(run));
    if (!problem || (await hasEndedSince(raw, run))) continue;
    const text = `The store has unfinished runs that this process cannot read, such as ${run.spec.runId}: ${problem}`;
    throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "unreadable-runs" } });
  }
}

/** Returns the cause and the fix for each key ID that none of these runs can be read with. Plain runs have the ID "". */
async function findKeyProblems(store: Saver, runs: readonly RunRecord[]): Promise<Map<string, string>> {
  const keyIds = encryptedStoreOf(store)?.keyIds ?? [""];
  const problems = new Map<string, string>();
  for (const key of new Set(runs.map(keyOf))) {
    if (key === "" && !keyIds.includes(key))
      problems.set(
        key,
        `they are not encrypted. Start without AGENTMATIC_ENCRYPTION_KEYS, or keep it set and encrypt the store with ${copyCommand}.`,
      );
    else if (!keyIds.includes(key))
      problems.set(key, `they need encryption key ${key}. Add it to AGENTMATIC_ENCRYPTION_KEYS.`);
    else if (
      key !== "" &&
      !(await canReadAny(
        store,
        runs.filter((run) => keyOf(run) === key),
      ))
    )
      problems.set(
        key,
        `another key with the ID ${key} encrypted them. Restore that key in AGENTMATIC_ENCRYPTION_KEYS.`,
      );
  }
  return problems;
}

async function canReadAny(store: Saver, runs: readonly RunRecord[]): Promise<boolean> {
  for (const { spec } of runs.slice(0, sampleSize))
    if (await store.getRun(spec.runId, { omitInput: true }).then(() => true, ifUnreadable(false))) return true;
  return false;
}

/** A finished run leaves an `interrupted` record for each of its pauses. */
async function hasEndedSince(raw: Saver, { spec, state, ticket }: RunRecord): Promise<boolean> {
  if (state.status !== "interrupted") return false;
  const statuses = ["succeeded", "failed", "cancelled", "dead"] as const;
  for await (const other of eachRun(raw, {
    threadId: spec.threadId,
    statuses,
    omitInput: true,
    limit: maxRunsPerQuery,
  }))
    if (other.ticket > ticket) return true;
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
