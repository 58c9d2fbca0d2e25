/** The subscribers of one saver's `WaitStore.listen`. */
export class DueTimeListeners {
  readonly #subscriptions: Set<{ readonly listener: (dueMs: number) => void }> = new Set();

  listen(listener: (dueMs: number) => void): () => void {
    const subscription = { listener };
    this.#subscriptions.add(subscription);
    return () => void this.#subscriptions.delete(subscription);
  }

  /** Call this once the due time is stored. The listeners run in a microtask, so that they cannot re-enter the saver's operation. */
  announce(dueMs: number | undefined): void {
    if (dueMs === undefined) return;
    for (const subscription of this.#subscriptions)
      queueMicrotask(() => {
        if (this.#subscriptions.has(subscription)) subscription.listener(dueMs);
      });
  }
}
