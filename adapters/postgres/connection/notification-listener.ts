/** Receives thread release notifications on a dedicated LISTEN connection. They are only hints (P19). */

import type { Ports } from "../../../src/ports.ts";
import type { Releases } from "../../../src/storage/checkpoint/saver.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../../src/util/backoff.ts";
import type { Session } from "./single-connection-session.ts";

const reconnectBackoff: BackoffPolicy = { initialMs: 250, maxMs: 30_000 };

export interface ConnectionCallbacks {
  onnotify(channel: string, payload: string): void;
  onclose(): void;
}

export interface ListenerOptions {
  readonly open: (callbacks: ConnectionCallbacks) => Promise<Session>;
  readonly channel: string;
  readonly ports: Ports;
}

export class NotificationListener implements Releases {
  readonly #options: ListenerOptions;
  readonly #listeners: Set<(threadId: string) => void> = new Set();
  #session: Session | undefined;
  #started = false;
  #cancel: () => void = () => {};
  #tries = 0;
  #closed = false;

  constructor(options: ListenerOptions) {
    this.#options = options;
  }

  /** Connects on first use and stays connected. Returns an unsubscribe function. */
  listen(listener: (threadId: string) => void): () => void {
    // The wrapper makes each subscription distinct, even for the same function.
    const subscription = (threadId: string) => listener(threadId);
    this.#listeners.add(subscription);
    if (!this.#started && !this.#closed) void this.#connect();
    return () => {
      this.#listeners.delete(subscription);
    };
  }

  close(): void {
    this.#closed = true;
    this.#cancel();
    this.#listeners.clear();
    this.#session?.destroy();
  }

  async #connect(): Promise<void> {
    this.#started = true;
    const onnotify = (_: string, payload: string) => {
      for (const listener of this.#listeners) listener(payload);
    };
    try {
      this.#session = await this.#options.open({ onnotify, onclose: () => this.#scheduleReconnect() });
      await this.#session.sql.unsafe(`LISTEN "${this.#options.channel}"`);
      this.#session?.setIdle(true);
      this.#tries = 0;
    } catch {
      if (this.#session) this.#session.destroy();
      else this.#scheduleReconnect();
    }
  }

  #scheduleReconnect(): void {
    this.#session = undefined;
    if (this.#closed) return;
    this.#cancel();
    const delayMs = exponentialDelayMs(reconnectBackoff, this.#tries++);
    this.#cancel = this.#options.ports.timers.after(delayMs, () => void this.#connect(), { keepAlive: false });
  }
}
