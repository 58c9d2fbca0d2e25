/** Sends and receives thread notifications over a store's publish-subscribe channel. They are only hints, so a failure is never reported. */

import type { Ports } from "../../ports.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../util/backoff.ts";
import type { Releases } from "./saver.ts";

const reconnectBackoff: BackoffPolicy = { initialMs: 250, maxMs: 30_000 };
/** Notifications within this time share a message. In Postgres, each `NOTIFY` takes a lock for the whole database. */
const batchWindowMs = 25;
/** Postgres allows 8,000 bytes, and a character takes up to three. */
const maxMessageLength = 2_000;
/** How long a process publishes after a request. A process whose callers wait renews its request well within that. */
const requestLifeMs = 60_000;
const requestIntervalMs = 15_000;
/** How many unpublished thread IDs are kept for a later request, because a run can end while a request is in transit. */
const maxUnrequested = 256;
/** A control message's first line is the sender's ID and one of these words. */
type Control = "request" | "joined";

/** Uses `publish` for a saver that does not know which processes are waiting. */
export function publishIfRequested(releases: Releases | undefined, threadId: string): void {
  (releases?.publishIfRequested ?? releases?.publish)?.call(releases, threadId);
}

export interface NotificationChannel {
  /** Opens a dedicated connection, and resolves with a function that closes it. `onClose` reports that it was lost later. */
  subscribe(onMessage: (message: string) => void, onClose: () => void): Promise<() => void>;
  send(message: string): Promise<unknown>;
}

/** A message is one thread ID, which the store itself has sent, or the sender's ID and thread IDs on separate lines. */
export class ThreadNotifier implements Releases {
  readonly #channel: NotificationChannel;
  readonly #ports: Ports;
  readonly #listeners: Set<(threadId: string) => void> = new Set();
  readonly #unsent: Set<string> = new Set();
  readonly #unrequested: string[] = [];
  #ownId: string | undefined;
  #isSubscribed = false;
  #lastOwnRequestMs = Number.NEGATIVE_INFINITY;
  #lastOtherRequestMs = Number.NEGATIVE_INFINITY;
  /** Closes the subscription, or cancels the next attempt to open it. Undefined before the first listener. */
  #stop: (() => void) | undefined;
  #tries = 0;
  #closed = false;

  constructor(channel: NotificationChannel, ports: Ports) {
    this.#channel = channel;
    this.#ports = ports;
  }

  /** Connects on first use and stays connected. Returns an unsubscribe function. */
  listen(listener: (threadId: string) => void): () => void {
    // The wrapper makes each subscription distinct, even for the same function.
    const subscription = (threadId: string) => listener(threadId);
    this.#listeners.add(subscription);
    if (!this.#stop && !this.#closed) void this.#subscribe();
    return () => {
      this.#listeners.delete(subscription);
    };
  }

  publish(threadId: string): void {
    if (this.#unsent.size === 0) this.#ports.timers.after(batchWindowMs, () => this.#flush(), { keepAlive: false });
    this.#unsent.add(threadId);
  }

  publishIfRequested(threadId: string): void {
    // A process without a subscription always publishes, because it would miss the requests.
    if (!this.#isSubscribed || this.#ageMs(this.#lastOtherRequestMs) < requestLifeMs) this.publish(threadId);
    else if (this.#unrequested.push(threadId) > maxUnrequested) this.#unrequested.shift();
  }

  requestChanges(): void {
    if (this.#ageMs(this.#lastOwnRequestMs) < requestIntervalMs) return;
    this.#lastOwnRequestMs = this.#ports.clock.monotonicMs();
    this.#repeatRequest();
  }

  close(): void {
    this.#closed = true;
    this.#listeners.clear();
    this.#stop?.();
  }

  get #senderId(): string {
    this.#ownId ??= this.#ports.ids.next();
    return this.#ownId;
  }

  #ageMs(timeMs: number): number {
    return this.#ports.clock.monotonicMs() - timeMs;
  }

  #repeatRequest(): void {
    if (this.#isSubscribed && this.#ageMs(this.#lastOwnRequestMs) < requestLifeMs) this.#sendControl("request");
  }

  #sendControl(control: Control): void {
    this.#send(`${this.#senderId} ${control}\n`);
  }

  #send(message: string): void {
    if (!this.#closed) this.#channel.send(message).catch(() => undefined);
  }

  #flush(): void {
    const messages: string[] = [];
    for (const threadId of this.#unsent) {
      const hasRoom = messages.length > 0 && messages.at(-1)!.length < maxMessageLength;
      messages.push(`${hasRoom ? messages.pop() : this.#senderId}\n${threadId}`);
    }
    this.#unsent.clear();
    for (const message of messages) this.#send(message);
  }

  #receive(message: string): void {
    const lines = message.split("\n");
    const [senderId, control] = lines.length > 1 ? lines.shift()!.split(" ") : [];
    if (senderId === this.#senderId) return;
    if (control === "joined") this.#repeatRequest();
    else if (control === "request") {
      this.#lastOtherRequestMs = this.#ports.clock.monotonicMs();
      for (const threadId of this.#unrequested.splice(0)) this.publish(threadId);
    } else for (const threadId of lines) for (const listener of this.#listeners) listener(threadId);
  }

  async #subscribe(): Promise<void> {
    this.#stop = () => {};
    let isLost = false;
    const reconnect = () => {
      if (isLost || this.#closed) return;
      isLost = true;
      this.#isSubscribed = false;
      const delayMs = exponentialDelayMs(reconnectBackoff, this.#tries++);
      this.#stop = this.#ports.timers.after(delayMs, () => void this.#subscribe(), { keepAlive: false });
    };
    try {
      const close = await this.#channel.subscribe((message) => this.#receive(message), reconnect);
      if (this.#closed || isLost) return close();
      [this.#stop, this.#tries, this.#isSubscribed] = [close, 0, true];
      this.#sendControl("joined");
      this.#repeatRequest();
    } catch {
      reconnect();
    }
  }
}
