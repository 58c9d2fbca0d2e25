/** Checks the store in the background, so that readiness probes neither load the store nor hang when it does. */

import { AgentmaticError } from "../../../src/errors.ts";
import type { Ports } from "../../../src/ports.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { IdlePollingThrottle } from "../../../src/util/concurrency/idle-polling-throttle.ts";
import { Poller } from "../../../src/util/concurrency/poller.ts";

const checkIntervalMs = 2000;
/** A store that takes longer to respond is considered unreachable. */
const timeoutMs = 5000;

export class StoreHealthMonitor {
  readonly #saver: Saver;
  readonly #ports: Ports;
  #problem: string | undefined = "the store has not been checked yet";
  readonly #listeners: Set<() => void> = new Set();
  readonly #throttle: IdlePollingThrottle;
  readonly #poller: Poller;

  constructor(saver: Saver, ports: Ports, isIdle: () => boolean) {
    this.#saver = saver;
    this.#ports = ports;
    const isNeeded = () => !isIdle() || this.#problem !== undefined || this.#listeners.size > 0;
    this.#throttle = new IdlePollingThrottle(ports.clock, isNeeded);
    this.#poller = new Poller({
      ports,
      intervalMs: checkIntervalMs,
      subject: "store health",
      poll: () => this.#poll(),
    });
  }

  /** Call on each probe. An idle worker that receives no probes checks the store less often. */
  keepFresh(): void {
    this.#throttle.wake();
  }

  /** The reason the store is unhealthy, if it is. Includes an error code but never the store's error message. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** Calls `listener` whenever the store's health changes. Returns a function that unsubscribes. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  start(): void {
    this.#poller.start();
  }

  close(): void {
    void this.#poller.close();
  }

  async #poll(): Promise<undefined> {
    if (this.#throttle.shouldRead()) await this.#check();
  }

  async #check(): Promise<void> {
    const cancel = this.#ports.timers.after(timeoutMs, () => this.#setProblem("the store is unreachable"));
    try {
      await this.#saver.identity();
      this.#setProblem(undefined);
    } catch (thrown) {
      this.#setProblem(`the store is unreachable (${AgentmaticError.from(thrown).code})`);
    } finally {
      cancel();
    }
  }

  #setProblem(problem: string | undefined): void {
    if (problem !== undefined && this.#problem === undefined) this.#ports.logger.log("warn", problem);
    if (problem === undefined && this.#problem !== undefined) this.#ports.logger.log("debug", "Store is reachable");
    const changed = problem !== this.#problem;
    this.#problem = problem;
    if (changed) for (const listener of this.#listeners) listener();
  }
}
