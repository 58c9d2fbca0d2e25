/**
 * Keeps a stored format away from the releases that cannot read it.
 *
 * One document says whether the format is `allowed` in a store, `blocked` because an older worker has joined, or `used`. The
 * first use and the first older worker each need a compare-and-set on it, so only one of the two can happen. The state is
 * part of the document's version, which a process can read without the encryption keys.
 */
import { AgentmaticError, invalid } from "../../errors.ts";
import type { Ids } from "../../ports.ts";
import { type DocumentKey, writeDocument } from "../../run/store/collections.ts";
import { readDocumentVersion, retryOnConflict } from "../../run/store/document-scans-and-updates.ts";
import { readEnvironmentVariable } from "../../util/optional-runtime-apis.ts";
import type { Saver } from "./saver.ts";

type State = "allowed" | "blocked" | "used";

export class FeatureMarker {
  readonly #key: DocumentKey;
  readonly #variable: string;

  constructor(name: string, variable: string) {
    this.#key = `feature/${name}`;
    this.#variable = variable;
  }

  /** Returns the operator's choice, if any. Throws `InvalidArgument`. */
  readSetting(): boolean | undefined {
    const text = readEnvironmentVariable(this.#variable);
    if (!text) return undefined;
    if (text !== "true" && text !== "false") throw invalid(this.#variable, 'must be "true" or "false"');
    return text === "true";
  }

  /**
   * Allows the format in a store that has no runs yet, and returns whether the store permits it. Other stores do without, so
   * that their upgrade can be rolled back. Throws `Unavailable`.
   */
  async allowIfNew(store: Saver, ids: Ids): Promise<boolean> {
    const initialState = async () =>
      (await store.listRuns({ limit: 1, strict: false, omitInput: true })).length === 0 ? "allowed" : undefined;
    try {
      const state = await this.#update(store, ids, (current) => current ?? initialState());
      return state === "allowed" || state === "used";
    } catch (thrown) {
      // A worker must start even if the store rejects the write, for example because its disk is full.
      if (AgentmaticError.is(thrown, "Unavailable")) throw thrown;
      return false;
    }
  }

  /** Call this before writing the format. Returns whether it may be written. */
  async markUsed(store: Saver, ids: Ids, isForced: boolean): Promise<boolean> {
    return (await this.#update(store, ids, (state) => (isForced || state === "allowed" ? "used" : state))) === "used";
  }

  /** Call this before using a worker that cannot read the format. Returns false if the store may already have it. */
  async block(store: Saver, ids: Ids): Promise<boolean> {
    return (await this.#update(store, ids, (state) => (state === "used" ? undefined : "blocked"))) === "blocked";
  }

  async read(store: Saver): Promise<State | undefined> {
    return stateOf(await readDocumentVersion(store, this.#key));
  }

  /** Returns the resulting state. `change` returns undefined to leave the document alone. */
  #update(
    store: Saver,
    ids: Ids,
    change: (state: State | undefined) => State | undefined | Promise<State | undefined>,
  ): Promise<State | undefined> {
    return retryOnConflict(async () => {
      const version = await readDocumentVersion(store, this.#key);
      const current = stateOf(version);
      const next = await change(current);
      // Rewriting an encrypted marker moves it to the current key.
      if (next && (next !== current || "transforms" in store)) {
        const value = new TextEncoder().encode(JSON.stringify({ format: 1 }));
        await writeDocument(store, {
          key: this.#key,
          version: `${next}.${ids.next()}`,
          expected: version ?? null,
          value,
        });
      }
      return next ?? current;
    });
  }
}

function stateOf(version: string | undefined): State | undefined {
  const state = version?.split(".")[0];
  return state === undefined || state === "allowed" || state === "blocked" ? state : "used";
}
