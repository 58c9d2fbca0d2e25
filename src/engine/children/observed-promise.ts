/** A promise that reports whenever someone begins to wait for it. Its rejection is never reported as unhandled. */
export class ObservedPromise<T> extends Promise<T> {
  resolve!: (value: T) => void;
  reject!: (reason: unknown) => void;
  #onAwaited: (() => void) | undefined;

  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  static create<T>(onAwaited: () => void): ObservedPromise<T> {
    let settlers!: Pick<ObservedPromise<T>, "resolve" | "reject">;
    const promise = new ObservedPromise<T>((resolve, reject) => {
      settlers = { resolve, reject };
    });
    void Promise.prototype.then.call(promise, undefined, () => undefined);
    promise.#onAwaited = onAwaited;
    return Object.assign(promise, settlers);
  }

  // biome-ignore lint/suspicious/noThenProperty: `await` calls this on a subclass, which is how it is observed
  override then<Fulfilled = T, Rejected = never>(
    onFulfilled?: ((value: T) => Fulfilled | PromiseLike<Fulfilled>) | null,
    onRejected?: ((reason: unknown) => Rejected | PromiseLike<Rejected>) | null,
  ): Promise<Fulfilled | Rejected> {
    this.#onAwaited?.();
    return super.then(onFulfilled, onRejected);
  }
}
