/** Counts property reads, which shows how an algorithm scales without measuring time. */
export class ReadCounter {
  reads = 0;

  /** Returns a view of a plain object or array that counts each read of one of its properties. */
  watch<T extends object>(value: T): T {
    return new Proxy(value, {
      get: (target, key) => {
        this.reads++;
        return Reflect.get(target, key);
      },
    });
  }
}
