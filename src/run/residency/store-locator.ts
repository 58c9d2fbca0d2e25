/** Looks up the ID and region of the store that holds a thread or run. Each residency zone may have its own store. */
import { zoneOf } from "../ids.ts";

export interface StoreLocation {
  readonly id: string;
  readonly region: string;
}

/** The saver members needed to locate a store. */
export interface LocatableStore {
  /** Set if the saver routes to one store per zone. */
  readonly zones?: ReadonlyMap<string, unknown>;
  identity(id?: string): Promise<StoreLocation>;
}

/** Fetches each store's identity once and caches it. */
export class StoreLocator {
  readonly #store: LocatableStore;
  readonly #cache: Map<string, StoreLocation> = new Map();
  /** In-flight lookups, shared by runs that start at the same time. */
  readonly #pending: Map<string, Promise<StoreLocation>> = new Map();

  constructor(store: LocatableStore) {
    this.#store = store;
  }

  /** Takes a thread or run ID. Throws `ResidencyViolation` if its zone has no store. */
  async locate(id: string): Promise<StoreLocation> {
    const known = this.cached(id);
    if (known) return known;
    const zone = this.#zoneOf(id);
    // This lookup fails with an error that contains the ID, so other runs must not share it.
    if (this.#store.zones?.has(zone) === false) return await this.#fetchLocation(id);
    const lookup = this.#pending.get(zone) ?? this.#fetchLocation(id).finally(() => this.#pending.delete(zone));
    this.#pending.set(zone, lookup);
    return await lookup;
  }

  async #fetchLocation(id: string): Promise<StoreLocation> {
    // A single store is not given the ID, because it may be outside the allowed regions.
    const { id: name, region } = await (this.#store.zones ? this.#store.identity(id) : this.#store.identity());
    const found = { id: name, region };
    this.#cache.set(this.#zoneOf(id), found);
    return found;
  }

  /** Returns undefined until `locate` has succeeded for the ID's zone. */
  cached(id: string): StoreLocation | undefined {
    return this.#cache.get(this.#zoneOf(id));
  }

  /** Returns "" if there is only one store. */
  #zoneOf(id: string): string {
    return this.#store.zones ? zoneOf(id) : "";
  }
}
