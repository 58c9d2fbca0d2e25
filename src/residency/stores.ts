/** Where the store is that keeps a thread or run: it may be several stores, one for each residency zone. */
import { zoneOf } from "../run/ids.ts";

/** Of a store's identity. */
export interface Place {
  readonly id: string;
  readonly region: string;
}

/** Of a saver. */
export interface PlacedStore {
  /** Where it is several stores. */
  readonly zones?: ReadonlyMap<string, unknown>;
  identity(id?: string): Promise<Place>;
}

/** What stores say of themselves, each asked once. */
export class Stores {
  readonly #store: PlacedStore;
  readonly #known: Map<string, Place> = new Map();
  /** Questions under way: runs that begin together share one. */
  readonly #asked: Map<string, Promise<Place>> = new Map();

  constructor(store: PlacedStore) {
    this.#store = store;
  }

  /** By the thread's or run's id. Throws `ResidencyViolation` where no store keeps its zone. */
  async of(id: string): Promise<Place> {
    const known = this.known(id);
    if (known) return known;
    const zone = this.#zoneOf(id);
    // The refusal names the id, which is nothing for other runs to hear.
    if (this.#store.zones?.has(zone) === false) return await this.#ask(id);
    const asked = this.#asked.get(zone) ?? this.#ask(id).finally(() => this.#asked.delete(zone));
    this.#asked.set(zone, asked);
    return await asked;
  }

  async #ask(id: string): Promise<Place> {
    // One store needs no name to say who it is, and it may be abroad.
    const { id: name, region } = await (this.#store.zones ? this.#store.identity(id) : this.#store.identity());
    const found = { id: name, region };
    this.#known.set(this.#zoneOf(id), found);
    return found;
  }

  /** Undefined before the first `of`. */
  known(id: string): Place | undefined {
    return this.#known.get(this.#zoneOf(id));
  }

  /** "" where the store is one. */
  #zoneOf(id: string): string {
    return this.#store.zones ? zoneOf(id) : "";
  }
}
