/** Polls worker discovery to keep the fleet's addresses current: periodically, and sooner after a worker is lost. */
import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { withJitter } from "../../../util/backoff.ts";
import { DiscoveredAddresses } from "../../placement/discovered-addresses.ts";
import type { Discovery } from "../../placement/worker-discovery-interface.ts";
import type { ConnectionProblem } from "./explain-connection-errors.ts";

export interface DiscoveryPollerOptions {
  readonly discovery: Discovery;
  readonly ports: Ports;
  readonly add: (address: string) => void;
  readonly remove: (address: string) => void;
  /** True while the worker at this address accepts runs or is executing some. */
  readonly isInUse: (address: string) => boolean;
}

const defaultIntervalMs = 5_000;
/** The poll delay after a failure or a lost worker. It also merges many simultaneous losses into one poll. */
const earlyPollMs = 500;

export class DiscoveryPoller {
  readonly #options: DiscoveryPollerOptions;
  readonly #addresses: DiscoveredAddresses = new DiscoveredAddresses();
  #cancel: () => void = () => {};
  #polling = false;
  #lastPollMs = Number.NEGATIVE_INFINITY;
  #earlyPollRequested = false;
  #error: AgentmaticError | undefined;
  #closed = false;
  /** True once a poll has returned any address. */
  hasFoundWorkers = false;

  constructor(options: DiscoveryPollerOptions) {
    this.#options = options;
  }

  /** Why the last poll found no workers. */
  get problem(): ConnectionProblem | undefined {
    const hint = "Check the name used for worker discovery, and that workers are ready.";
    return this.#error && { source: "discovery", error: this.#error, isPermanent: false, hint };
  }

  /** Polls now and then periodically until `close`. Never rejects. */
  async poll(): Promise<void> {
    if (this.#polling || this.#closed) return;
    const { discovery, ports, isInUse, remove } = this.#options;
    this.#cancel();
    this.#polling = true;
    this.#earlyPollRequested = false;
    this.#lastPollMs = ports.clock.monotonicMs();
    try {
      const found = await discovery.find();
      if (this.#closed) return;
      this.#error =
        found.length === 0 ? new AgentmaticError("NotFound", "Worker discovery found no addresses.") : undefined;
      this.hasFoundWorkers ||= found.length > 0;
      const changes = this.#addresses.update(found, isInUse);
      for (const address of changes.add) this.#add(address);
      for (const address of changes.remove) remove(address);
    } catch (thrown) {
      const error = AgentmaticError.from(thrown);
      // Log once per outage. Known workers stay connected.
      if (!this.#error)
        ports.logger.log("warn", "Worker discovery failed; keeping the known workers", {
          code: error.code,
          error: error.message,
        });
      this.#error = error;
    } finally {
      this.#polling = false;
      this.#scheduleNextPoll();
    }
  }

  /** Polls early, because a lost worker may already have a replacement. */
  pollSoon(): void {
    this.#earlyPollRequested = true;
    if (!this.#polling) this.#scheduleNextPoll();
  }

  close(): void {
    this.#closed = true;
    this.#cancel();
  }

  /** Each address is added only once, so an invalid one must not prevent the others from being added. */
  #add(address: string): void {
    const { add, ports } = this.#options;
    try {
      add(address);
    } catch (thrown) {
      const { code, message } = AgentmaticError.from(thrown);
      ports.logger.log("warn", "Ignoring an invalid address from worker discovery", { code, error: message });
    }
  }

  #scheduleNextPoll(): void {
    if (this.#closed) return;
    const { discovery, ports } = this.#options;
    this.#cancel();
    const everyMs = discovery.everyMs ?? defaultIntervalMs;
    // Jitter keeps coordinators that started together from polling in lockstep.
    const usualMs = withJitter(everyMs, ports.random, [0.8, 1.2]);
    const delayMs = this.#earlyPollRequested || this.#error ? Math.min(earlyPollMs, usualMs) : usualMs;
    const leftMs = this.#lastPollMs + delayMs - ports.clock.monotonicMs();
    this.#cancel = ports.timers.after(Math.max(0, leftMs), () => void this.poll());
  }
}
