/** Tells this replica's thread streams about a new run at once. Other replicas find it by polling. */
export class NewRunNotifier {
  readonly #listeners: Map<string, Set<() => void>> = new Map();

  /** Returns a function that unsubscribes. */
  subscribe(threadId: string, listener: () => void): () => void {
    const listeners = this.#listeners.get(threadId) ?? new Set();
    this.#listeners.set(threadId, listeners.add(listener));
    return () => {
      if (listeners.delete(listener) && listeners.size === 0) this.#listeners.delete(threadId);
    };
  }

  notify(threadId: string): void {
    for (const listener of this.#listeners.get(threadId) ?? []) listener();
  }
}
