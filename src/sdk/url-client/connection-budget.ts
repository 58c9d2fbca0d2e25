/**
 * Shares a page's connections to one origin among its run stores. Over HTTP/1.1 a browser opens only six, for all its tabs together,
 * and each stream holds one. The stores that get no stream poll instead, a few at a time.
 */

const maxStreamsOverHttp1 = 2;
/** Half of what servers usually allow on one HTTP/2 connection. */
const maxStreamsOverHttp2 = 50;
const maxConcurrentPolls = 2;

const budgets: Map<string, ConnectionBudget> = new Map();

export function connectionBudgetOf(api: string): ConnectionBudget {
  const page = (globalThis as { readonly location?: { readonly origin: string } }).location?.origin;
  const origin = /^https?:\/\/[^/]+/i.exec(api)?.[0] ?? page ?? "";
  const maxStreams = origin === page && isPageMultiplexed() ? maxStreamsOverHttp2 : maxStreamsOverHttp1;
  if (!budgets.has(origin)) budgets.set(origin, new ConnectionBudget(maxStreams));
  return budgets.get(origin)!;
}

export class ConnectionBudget {
  #freeStreams: number;
  /** Each ends with the last poll that was queued on it. */
  readonly #queues: Promise<unknown>[] = Array.from({ length: maxConcurrentPolls }, () => Promise.resolve());

  constructor(maxStreams: number) {
    this.#freeStreams = maxStreams;
  }

  /** Calls `stream` at once if a connection is free for it, and otherwise `poll` in its turn. */
  async use<T>(stream: () => Promise<T>, poll: () => Promise<T>): Promise<T> {
    if (this.#freeStreams === 0) {
      const polled = this.#queues.shift()!.then(poll);
      this.#queues.push(polled.catch(() => undefined));
      return await polled;
    }
    this.#freeStreams--;
    try {
      return await stream();
    } finally {
      this.#freeStreams++;
    }
  }
}

function isPageMultiplexed(): boolean {
  const [navigation] = globalThis.performance?.getEntriesByType?.("navigation") ?? [];
  return /^h[23]/.test((navigation as { readonly nextHopProtocol?: string } | undefined)?.nextHopProtocol ?? "");
}
