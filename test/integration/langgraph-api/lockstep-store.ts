import { setTimeout as nextTurn } from "node:timers/promises";
import { MemorySaver, type Saver } from "../../../src/mod.ts";
import { searchIndexOf } from "../../../src/storage/search/execute-search.ts";

/** The code under test yields to a zero-delay timer at most a few times between two store calls. */
const turnsToSettle = 10;

/** A store that counts sequential round trips. It holds all calls until the process is idle, and then answers them together. */
export class LockstepStore {
  readonly saver: Saver;
  #held: { readonly name: string; readonly release: () => void }[] | undefined;

  constructor() {
    const store = new MemorySaver();
    // As on Postgres, a search is one call and workers cache checkpoints.
    this.saver = this.#holdCalls(store, { shared: true, searchIndex: this.#holdCalls(searchIndexOf(store), {}) });
  }

  /** Starts `work`, and returns the calls of each round trip that came before `isReached()` was true. */
  async listRoundTrips(work: () => Promise<unknown>, isReached: () => boolean): Promise<string[]> {
    const trips: string[] = [];
    this.#held = [];
    let isSettled = false;
    const result = work();
    void Promise.allSettled([result]).then(() => (isSettled = true));
    for (;;) {
      for (let turn = 0; turn < turnsToSettle; turn++) await nextTurn(0);
      if (isReached() || isSettled) break;
      const calls = this.#held.splice(0);
      if (calls.length > 0) trips.push(calls.map(({ name }) => name).join(", "));
      for (const { release } of calls) release();
    }
    for (const { release } of this.#held) release();
    this.#held = undefined;
    await result;
    return trips;
  }

  #holdCalls<T extends object>(target: T, properties: Partial<T | Saver>): T {
    return new Proxy(target, {
      get: (_target, key) => {
        const value: unknown = Reflect.get(Object.hasOwn(properties, key) ? properties : target, key);
        if (typeof value !== "function") return value;
        // Savers cache their identity.
        if (key === "identity") return value.bind(target);
        return async (...args: unknown[]) => {
          const name = `${String(key)} ${subjectOf(args[0])}`.trim();
          if (this.#held) await new Promise<void>((release) => this.#held!.push({ name, release }));
          return await value.apply(target, args);
        };
      },
    });
  }
}

function subjectOf(argument: unknown): string {
  if (typeof argument === "string") return argument;
  return /"(?:threadId|prefix|key)":"([^"]*)"/.exec(JSON.stringify(argument) ?? "")?.[1] ?? "";
}
