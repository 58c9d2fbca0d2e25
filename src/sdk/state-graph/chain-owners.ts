/**
 * Remembers which instance of a graph is responsible for each run chain in this process. An application may compile a graph for
 * each request, with that request's data in its closures. All instances poll the same timers, so without this:
 *
 * 1. The instances of Ada and Bo each start a run that sleeps.
 * 2. Ada's instance finds the timer of Bo's run, which has its own graph name.
 * 3. It continues that run, and Bo gets Ada's data.
 */
import type { Clock } from "../../ports.ts";
import type { ParentRef } from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

/** What the instances of one graph have in common. */
export interface OwnerScope {
  readonly saver: Saver;
  readonly clock: Clock;
  readonly name: string;
  readonly region: string;
}

/** One instance's view of the owners. */
export interface Ownership<Owner> {
  claim(chain: ParentRef): void;
  /** Does nothing if another instance has claimed the chain since. */
  release(chain: ParentRef): void;
  find(chain: ParentRef): Owner | undefined;
}

/** A chain that another process finishes is never released, so the oldest claims give way. */
const maxChainsPerStore = 100_000;

export class ChainOwners<Owner extends object> {
  readonly #byStore: WeakMap<Saver, WeakMap<Clock, Map<string, WeakRef<Owner>>>> = new WeakMap();

  open(owner: Owner, { saver, clock, name, region }: OwnerScope): Ownership<Owner> {
    const byClock = this.#byStore.get(saver) ?? new WeakMap<Clock, Map<string, WeakRef<Owner>>>();
    const owners = byClock.get(clock) ?? new Map<string, WeakRef<Owner>>();
    this.#byStore.set(saver, byClock.set(clock, owners));
    // An instance is kept alive by its own timers and callers.
    const self = typeof WeakRef === "function" ? new WeakRef(owner) : undefined;
    const keyOf = ({ threadId, runId }: ParentRef) => [name, region, threadId, runId].join("\n");
    return {
      claim: (chain) => {
        const key = keyOf(chain);
        owners.delete(key);
        if (self) owners.set(key, self);
        if (owners.size > maxChainsPerStore) owners.delete(owners.keys().next().value!);
      },
      release: (chain) => {
        const key = keyOf(chain);
        if (owners.get(key) === self) owners.delete(key);
      },
      find: (chain) => owners.get(keyOf(chain))?.deref(),
    };
  }
}
