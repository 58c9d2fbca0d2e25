/**
 * Keeps object deltas away from releases before 0.3, which cannot read them.
 *
 * One document says whether deltas are `allowed` in a store, `blocked` because an older worker has joined, or `used`. The
 * first delta and the first older worker each need a compare-and-set on it, so only one of the two can happen. The state is
 * part of the document's version, which a process can read without the encryption keys.
 */
import { AgentmaticError, invalid } from "../../../errors.ts";
import type { Ids } from "../../../ports.ts";
import { writeDocument } from "../../../run/store/collections.ts";
import { zoneStores } from "../../../run/store/document-index.ts";
import { readDocumentVersion, retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import { readEnvironmentVariable } from "../../../util/optional-runtime-apis.ts";
import type { Saver } from "../saver.ts";

type State = "allowed" | "blocked" | "used";

/** Called when a delta would save space. Returns whether it may be written. */
export type ObjectDeltaGate = () => boolean;

const variable = "AGENTMATIC_OBJECT_DELTAS";
const markerKey = "feature/object-deltas";

/** Returns the operator's choice, if any. Throws `InvalidArgument`. */
export function objectDeltasFromEnvironment(): boolean | undefined {
  const text = readEnvironmentVariable(variable);
  if (!text) return undefined;
  if (text !== "true" && text !== "false") throw invalid(variable, 'must be "true" or "false"');
  return text === "true";
}

/**
 * Allows deltas in a store that has no runs yet, and returns whether the store permits them. Other stores do without, so
 * that their upgrade can be rolled back. Throws `Unavailable`.
 */
export async function enableObjectDeltasIfNew(store: Saver, ids: Ids): Promise<boolean> {
  const initialState = async () =>
    (await store.listRuns({ limit: 1, strict: false, omitInput: true })).length === 0 ? "allowed" : undefined;
  try {
    const state = await updateState(store, ids, (current) => current ?? initialState());
    return state === "allowed" || state === "used";
  } catch (thrown) {
    // A worker must start even if the store rejects the write, for example because its disk is full.
    if (AgentmaticError.is(thrown, "Unavailable")) throw thrown;
    return false;
  }
}

/** Its first call marks the store as `used`. Until that has succeeded it is closed, unless the operator has forced it open. */
export function createObjectDeltaGate(saver: Saver, ids: Ids, isForced: boolean): ObjectDeltaGate {
  const markUsed = (store: Saver) =>
    updateState(store, ids, (state) => (isForced || state === "allowed" ? "used" : state));
  let isOpen = isForced;
  let hasAsked = false;
  return () => {
    if (hasAsked) return isOpen;
    hasAsked = true;
    Promise.all(zoneStores(saver).map(markUsed)).then(
      (states) => {
        isOpen = states.every((state) => state === "used");
      },
      () => {
        hasAsked = false;
      },
    );
    return isOpen;
  };
}

/** Call this before using a worker that cannot read deltas. Returns false if the store may already have some. */
export async function blockObjectDeltas(store: Saver, ids: Ids): Promise<boolean> {
  return (await updateState(store, ids, (state) => (state === "used" ? undefined : "blocked"))) === "blocked";
}

/** Returns the resulting state. `change` returns undefined to leave the document alone. */
function updateState(
  store: Saver,
  ids: Ids,
  change: (state: State | undefined) => State | undefined | Promise<State | undefined>,
): Promise<State | undefined> {
  return retryOnConflict(async () => {
    const expected = (await readDocumentVersion(store, markerKey)) ?? null;
    const current = expected === null ? undefined : stateOf(expected);
    const next = await change(current);
    // Rewriting an encrypted marker moves it to the current key.
    if (next && (next !== current || "transforms" in store)) {
      const value = new TextEncoder().encode(JSON.stringify({ format: 1 }));
      await writeDocument(store, { key: markerKey, version: `${next}.${ids.next()}`, expected, value });
    }
    return next ?? current;
  });
}

function stateOf(version: string): State {
  const [state] = version.split(".");
  return state === "allowed" || state === "blocked" ? state : "used";
}
