/**
 * Decides whether a process may store objects as deltas, which releases before 0.3 cannot read. They are on by default
 * only in a store that those releases have never used, so that an upgrade can be rolled back.
 */
import { AgentmaticError, invalid } from "../../errors.ts";
import type { Ids } from "../../ports.ts";
import { writeDocument } from "../../run/store/collections.ts";
import { readDocumentVersion, retryOnConflict } from "../../run/store/document-scans-and-updates.ts";
import { readEnvironmentVariable } from "../../util/optional-runtime-apis.ts";
import type { Saver } from "../saver.ts";

const variable = "AGENTMATIC_OBJECT_DELTAS";
const markerKey = "feature/object-deltas";

/** Returns the operator's choice, if any. Throws `InvalidArgument`. */
export function objectDeltasFromEnvironment(): boolean | undefined {
  const text = readEnvironmentVariable(variable);
  if (!text) return undefined;
  if (text !== "true" && text !== "false") throw invalid(variable, 'must be "true" or "false"');
  return text === "true";
}

/** Marks a store that has no runs yet, and returns whether the store has that mark. Throws `Unavailable`. */
export function enableObjectDeltasIfNew(store: Saver, ids: Ids): Promise<boolean> {
  return retryOnConflict(async () => {
    const expected = (await readDocumentVersion(store, markerKey)) ?? null;
    if (expected === null && (await store.listRuns({ limit: 1, strict: false })).length > 0) return false;
    // Rewriting an encrypted marker moves it to the current key.
    if (expected === null || "transforms" in store) {
      const value = new TextEncoder().encode(JSON.stringify({ format: 1 }));
      await writeDocument(store, { key: markerKey, version: ids.next(), expected, value });
    }
    return true;
  }).catch((thrown: unknown) => {
    // A worker must start even if the store rejects the write, for example because its disk is full.
    if (AgentmaticError.is(thrown, "Unavailable")) throw thrown;
    return false;
  });
}
