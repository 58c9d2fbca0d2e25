/** An address is removed only after this many consecutive results omit it, because one name server may lag. */
export const missesBeforeRemoval = 3;

export interface AddressChanges {
  readonly add: readonly string[];
  readonly remove: readonly string[];
}

const noChanges: AddressChanges = { add: [], remove: [] };

/** The set of discovered worker addresses, which tolerates lookups that briefly omit a worker. */
export class DiscoveredAddresses {
  /** For each address, the number of consecutive results that omitted it. */
  readonly #missed: Map<string, number> = new Map();

  /**
   * Applies a discovery result. Addresses in use are never removed. An empty result is ignored, because it is more
   * often a DNS fault than an empty fleet, and links detect dead workers anyway.
   */
  update(found: readonly string[], isInUse: (address: string) => boolean): AddressChanges {
    if (found.length === 0) return noChanges;
    const add = new Set(found.filter((address) => !this.#missed.has(address)));
    for (const [address, missed] of this.#missed) this.#missed.set(address, missed + 1);
    for (const address of found) this.#missed.set(address, 0);
    const expired = [...this.#missed].filter(([address, missed]) => missed >= missesBeforeRemoval && !isInUse(address));
    const remove = expired.map(([address]) => address);
    for (const address of remove) this.#missed.delete(address);
    return { add: [...add], remove };
  }
}
