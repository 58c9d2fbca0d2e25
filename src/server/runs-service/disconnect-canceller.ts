/**
 * Implements `onDisconnect: "cancel"`. It retries while the store is unavailable, since the disconnected caller cannot.
 */
import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import { cancelRetryMs } from "../../run/lifecycle/cancel-on-abort.ts";
import { logNames } from "../../run/run-record.ts";
import type { SpecSummary } from "../../run/run-summary.ts";

export class DisconnectCanceller {
  readonly #coordinator: Pick<CoordinatorCore, "cancel" | "ports">;
  /** Functions that cancel the retry timers, keyed by run ID. */
  readonly #retryTimers: Map<string, () => void> = new Map();
  #closed = false;

  constructor(coordinator: Pick<CoordinatorCore, "cancel" | "ports">) {
    this.#coordinator = coordinator;
  }

  /** Throws if the first attempt fails. Transient failures are then retried in the background. */
  async cancel(spec: SpecSummary): Promise<void> {
    try {
      await this.#coordinator.cancel(spec.runId);
    } catch (thrown) {
      if (!this.#retryTimers.has(spec.runId)) {
        this.#log(spec, thrown);
        if (this.#shouldRetry(thrown)) this.#scheduleRetry(spec);
      }
      throw thrown;
    }
  }

  close(): void {
    this.#closed = true;
    for (const cancelTimer of this.#retryTimers.values()) cancelTimer();
    this.#retryTimers.clear();
  }

  #scheduleRetry(spec: SpecSummary): void {
    const retry = () => void this.#retry(spec);
    this.#retryTimers.set(spec.runId, this.#coordinator.ports.timers.after(cancelRetryMs, retry));
  }

  async #retry(spec: SpecSummary): Promise<void> {
    try {
      await this.#coordinator.cancel(spec.runId);
    } catch (thrown) {
      if (this.#shouldRetry(thrown)) return this.#scheduleRetry(spec);
      this.#log(spec, thrown);
    }
    this.#retryTimers.delete(spec.runId);
  }

  #shouldRetry(thrown: unknown): boolean {
    return !this.#closed && isInfrastructureError(thrown);
  }

  #log(spec: SpecSummary, thrown: unknown): void {
    const { code } = AgentmaticError.from(thrown);
    this.#coordinator.ports.logger.log("warn", "Failed to cancel a run after its caller disconnected", {
      ...logNames(spec),
      code,
    });
  }
}
