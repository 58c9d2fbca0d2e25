/** What a single server's client and a cluster's have in common. */
import { invalid } from "../../src/errors.ts";

export type Driver = typeof import("@redis/client");

export interface Connection {
  connect(): Promise<unknown>;
  /** Names the server that a call with this key goes to. */
  nodeOf(key: string): string;
  send(key: string, args: readonly string[]): Promise<unknown>;
  destroy(): void;
}

export const connectTimeoutMs = 3_000;

/** Nothing is sent a second time by the client: which calls may be is decided in one place (client.ts). */
export const settings = {
  RESP: 2 as const,
  name: "agentmatic",
  disableOfflineQueue: true,
  maintNotifications: "disabled" as const,
  // The client would make a signal and a timer of five seconds for each call. A `Watch` does for all of a server's.
  commandOptions: { timeout: 0 },
  socket: { connectTimeout: connectTimeoutMs as number, reconnectStrategy: false as const, noDelay: true },
};

export function made<T>(make: () => T): T {
  try {
    return make();
  } catch {
    // The client's own error may repeat the URL, which may hold a password.
    throw invalid("url", "is not a Redis URL that the client can read");
  }
}
