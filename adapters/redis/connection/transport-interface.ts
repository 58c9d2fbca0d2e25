/** The interface between the saver and a Redis client. */

import type { NotificationChannel } from "../../../src/storage/checkpoint/thread-notifier.ts";

/** A Redis reply. It is never binary, because all data is stored as UTF-8. */
export type Reply = string | number | null | readonly Reply[];

export interface ScriptCall {
  readonly sha: string;
  /** The script's text, sent only if the server has not cached it. */
  readonly source: string | undefined;
  /** The keys must share a hash tag unless the transport has a single server. */
  readonly keys: readonly string[];
  readonly args: readonly string[];
  /** The number of calls batched into this one. Defaults to 1. */
  readonly weight?: number;
}

/**
 * Sends calls to Redis, pipelining those made in the same tick. Rejects with `ReplyError` if the server returned an
 * error. After any other rejection the call may or may not have run.
 */
export interface Transport {
  /** The name used in error messages, such as "Upstash Redis". */
  readonly name: string;
  /** True if all keys are believed to be on one server, and false for a Redis Cluster. */
  readonly isOneServer?: boolean;
  script(call: ScriptCall, trafficClass: TrafficClass): Promise<Reply>;
  /**
   * Sends a command such as INFO to every primary and returns their replies, with null for those that failed. Rejects
   * if all fail or the service does not support it. With `any`, one primary gets it.
   */
  command(args: readonly string[], target?: "any"): Promise<readonly Reply[]>;
  /** Sets how the transport verifies that new connections and discovered nodes belong to this store. */
  setIdentityCheck?(check: IdentityCheck): void;
  /** Absent on a REST service, which has no subscriptions. */
  notificationChannel?(name: string): NotificationChannel;
  close(): Promise<void>;
}

/** The hash field that holds the store's ID, and its expected value. */
export interface IdentityCheck {
  readonly key: string;
  readonly field: string;
  readonly value: string;
  /** Throws if the value that a new connection read belongs to a different store. */
  readonly verify: (found: Reply) => void;
}

/**
 * Selects a connection. `reads` are separate so that large replies cannot delay lease renewals. `unordered` writes may
 * be reordered, because dependent calls wait for their reply.
 */
export type TrafficClass = "writes" | "unordered" | "reads";

/** An error reply from the server, such as `OOM command not allowed when used memory > 'maxmemory'`. */
export class ReplyError extends Error {
  /** The reply's first word, such as OOM, NOSCRIPT or READONLY. */
  readonly prefix: string;

  constructor(text: string) {
    super(text);
    this.name = "ReplyError";
    this.prefix = /^[A-Z]+/.exec(text)?.[0] ?? "ERR";
  }
}
