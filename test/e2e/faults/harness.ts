/** What a server-backed saver implements to take part in `network-faults.test.ts`. */
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";

export interface FaultHarness {
  /** The saver's `kind`, plus the server's name if it is not the default. */
  readonly name: string;
  /** If true, operations need so many requests that `npm run test:integration` samples the outages too. */
  readonly isExpensive?: boolean;
  /** Starts a dedicated server on a free loopback port. */
  start(): Promise<FaultServer>;
}

export interface FaultServer {
  /** The server's port, which survives restarts. */
  readonly port: number;
  /** Opens a saver with the default retries on the server's or a proxy's port, without calling `setup()`. */
  open(port: number, store: string, timeoutMs: number): Promise<Saver>;
  /** Kills the server and waits for it to exit. */
  crash(): Promise<void>;
  /** Restarts the server on the same data and waits until it responds. */
  restart(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}
