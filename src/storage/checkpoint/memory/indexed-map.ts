import { compareCodePoints } from "../code-point-order.ts";

/** A map that can also be read in key order, like a table with a partial index. Set a value again after changing it. */
export class IndexedMap<Value> extends Map<string, Value> {
  readonly #isIndexed: (value: Value) => boolean;
  #keys: string[] = [];

  constructor(isIndexed: (value: Value) => boolean = () => true) {
    super();
    this.#isIndexed = isIndexed;
  }

  override set(key: string, value: Value): this {
    this.#updateIndex(key, this.#isIndexed(value));
    return super.set(key, value);
  }

  override delete(key: string): boolean {
    this.#updateIndex(key, false);
    return super.delete(key);
  }

  override clear(): void {
    this.#keys = [];
    super.clear();
  }

  /** Yields the indexed values whose keys come after `after` and start with `prefix`. */
  *range(after: string, prefix = ""): Generator<Value, void> {
    const keys = this.#keys;
    for (let at = Math.max(this.#find(after), this.#find(prefix)); keys[at]?.startsWith(prefix); at++)
      if (keys[at] !== after) yield this.get(keys[at]!)!;
  }

  #updateIndex(key: string, isIndexed: boolean): void {
    const at = this.#find(key);
    if (this.#keys[at] === key && !isIndexed) this.#keys.splice(at, 1);
    else if (this.#keys[at] !== key && isIndexed) this.#keys.splice(at, 0, key);
  }

  /** Returns the position of the first key that is not before this one. */
  #find(key: string): number {
    let [low, high] = [0, this.#keys.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (compareCodePoints(this.#keys[middle]!, key) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
