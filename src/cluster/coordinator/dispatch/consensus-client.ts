/**
 * Connects a coordinator to its peers' consensus. It registers this process, proposes admissions and assignments before
 * dispatch, and receives the runs of failed peers. Runs that are already executing do not depend on it.
 */
import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import type { Assignment, Ownership, OwnershipListener, PeerProcess } from "../../../run/peer-ownership-interface.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../../util/backoff.ts";

export interface ConsensusClientOptions {
  readonly ownership: Ownership;
  readonly self: PeerProcess;
  readonly ports: Ports;
  readonly listener: OwnershipListener & {
    /** Called when consensus becomes available or unavailable. */
    changed(): void;
  };
}

const registrationBackoff: BackoffPolicy = { initialMs: 100, maxMs: 2_000 };
/** The retry hint for callers while there is no quorum: about one election. */
const retryAfterMs = 1_000;

export class ConsensusClient {
  readonly #options: ConsensusClientOptions;
  #registered = false;
  #started = false;
  #closed = false;
  /** Cancels the timer for the next registration attempt. */
  #cancelRetry: (() => void) | undefined;
  #unsubscribe: (() => void) | undefined;

  constructor(options: ConsensusClientOptions) {
    this.#options = options;
  }

  /** Registers with the peers in the background, retrying until it succeeds. */
  start(): void {
    if (this.#started) return;
    this.#started = true;
    const { ownership, listener } = this.#options;
    this.#unsubscribe = ownership.onChange(() => {
      listener.changed();
      if (!this.#cancelRetry || ownership.problem !== undefined) return;
      this.#cancelRetry();
      void this.#register();
    });
    void this.#register();
  }

  get ready(): boolean {
    return this.problem === undefined;
  }

  /** Why consensus is unavailable, or undefined if it is available. */
  get problem(): string | undefined {
    return (
      this.#options.ownership.problem ?? (this.#registered ? undefined : "this peer has not joined the cluster yet")
    );
  }

  /** Throws `Unavailable` while there is no consensus, so that a run that cannot be assigned is not stored. */
  assertAvailable(): void {
    const { problem } = this;
    if (problem === undefined) return;
    throw new AgentmaticError(
      "Unavailable",
      `Cannot accept new runs without consensus: ${problem}. Retry later or use another peer.`,
      { retryAfterMs },
    );
  }

  /** Throws `Unavailable`. If the proposal was committed anyway, recovery finds the run later. */
  async admit(runId: string): Promise<void> {
    await this.#options.ownership.admit(runId);
  }

  /**
   * The returned assignment is binding, even if it names another coordinator. Throws `Unavailable` or `StaleAttempt`.
   */
  async assign(runId: string, attempt: number, workerId: string): Promise<Assignment> {
    const { ownership, self } = this.#options;
    return await ownership.assign({ runId, attempt, workerId, coordinatorId: self.coordinatorId });
  }

  finish(runId: string): void {
    this.#options.ownership.finish(runId);
  }

  /** Leaves the cluster, which hands this coordinator's runs to the other peers. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#cancelRetry?.();
    this.#unsubscribe?.();
    if (!this.#started) return;
    const { ownership, ports } = this.#options;
    try {
      await ownership.leave();
    } catch (thrown) {
      ports.logger.log("warn", "Failed to notify peers of shutdown; they will detect it by timeout", {
        code: AgentmaticError.from(thrown).code,
      });
    }
  }

  async #register(retries = 0): Promise<void> {
    const { ownership, self, ports, listener } = this.#options;
    this.#cancelRetry = undefined;
    try {
      await ownership.enter(self, {
        take: (runIds) => listener.take(runIds),
        departed: (other) => this.#onPeerDead(other),
      });
      this.#registered = true;
      if (!this.#closed) listener.changed();
    } catch (thrown) {
      if (this.#closed) return;
      ports.logger.log("debug", "Failed to register with the peers; retrying", {
        code: AgentmaticError.from(thrown).code,
      });
      const delayMs = backoffDelayMs(registrationBackoff, retries, ports.random);
      this.#cancelRetry = ports.timers.after(delayMs, () => void this.#register(retries + 1));
    }
  }

  #onPeerDead(other: PeerProcess): void {
    const { self, listener } = this.#options;
    if (other.coordinatorId !== self.coordinatorId) {
      listener.departed(other);
    } else if (this.#registered && !this.#closed) {
      // The peers declared this process dead while it was paused and reassigned its runs, so it registers again.
      this.#registered = false;
      void this.#register();
    }
  }
}
