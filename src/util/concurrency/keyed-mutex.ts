/** Runs work for the same key one at a time, in call order. Work for different keys runs concurrently. */
export class KeyedMutex {
  readonly #tails: Map<string, Promise<void>> = new Map();

  run<T>(key: string, work: () => Promise<T>): Promise<T> {
    const previous = this.#tails.get(key);
    const result = previous ? previous.then(work) : work();
    const release = () => {
      if (this.#tails.get(key) === tail) this.#tails.delete(key);
    };
    const tail = result.then(release, release);
    this.#tails.set(key, tail);
    return result;
  }
}
