/** Matches a worker's `replayed` frames to the requests on one link. */
import type { Timers } from "../../../ports.ts";
import type { RunEvent } from "../../../run/events/run-event.ts";
import type { Replayed, ReplayRequest, ToWorker } from "../../../run/worker-protocol-types.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";

/** A worker whose event loop is blocked must not hold back committed events for longer than this. */
const timeoutMs = 5_000;

interface PendingReplay {
  readonly parts: (readonly RunEvent[])[];
  resolve(events: RunEvent[] | undefined): void;
}

export class ReplayClient {
  readonly #timers: Timers;
  readonly #send: (frame: ToWorker) => boolean;
  readonly #pending: Map<number, PendingReplay> = new Map();
  #lastRequestId = 0;

  constructor(timers: Timers, send: (frame: ToWorker) => boolean) {
    this.#timers = timers;
    this.#send = send;
  }

  /** Resolves with undefined if the worker does not know the attempt or does not respond. */
  async request(request: ReplayRequest): Promise<RunEvent[] | undefined> {
    const requestId = ++this.#lastRequestId;
    if (!this.#send({ type: "replay", requestId, ...request })) return undefined;
    const { promise, resolve } = Promise.withResolvers<RunEvent[] | undefined>();
    this.#pending.set(requestId, { parts: [], resolve });
    const events = await orTimeout(promise, this.#timers, timeoutMs);
    this.#pending.delete(requestId);
    return events;
  }

  receive({ requestId, events, found, hasMore }: Replayed): void {
    const pending = this.#pending.get(requestId);
    pending?.parts.push(events);
    if (!hasMore) pending?.resolve(found ? pending.parts.flat() : undefined);
  }

  disconnected(): void {
    for (const { resolve } of this.#pending.values()) resolve(undefined);
  }
}
