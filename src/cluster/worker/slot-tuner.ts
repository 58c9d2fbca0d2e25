/**
 * Resource-based admission: a worker accepts runs while its event loop and memory have headroom. No fixed number suits
 * both a run that waits for a model and one that computes.
 */
import type { Ports } from "../../ports.ts";

export interface ResourceUsage {
  /** The CPU time that the process has used since it started. */
  readonly cpuMs: number;
  /** The fraction of the available memory that is in use. */
  readonly memory: number;
}

export interface SlotTunerOptions {
  readonly ports: Pick<Ports, "clock" | "timers">;
  readUsage(): ResourceUsage;
  activeRuns(): number;
  /** Called after each sample. */
  onChange(): void;
}

/** A worker always accepts this many runs, so that it makes progress whatever it measures. */
export const minTunedSlots = 16;
export const maxTunedSlots = 1_000;
const sampleIntervalMs = 100;
/** The growth allowed per sample, because the cost of a run shows only after it has started. */
const rampSlots = 32;
const maxLoopDelayMs = 100;
const maxMemory = 0.8;
/** The weight of a new sample, chosen so that a single garbage collection does not stop admission. */
const smoothing = 0.25;

export class SlotTuner {
  readonly #options: SlotTunerOptions;
  #limit = rampSlots;
  #capacity = minTunedSlots;
  #loopDelayMs = 0;
  #cpu = 0;
  #cancelSample: (() => void) | undefined;
  #closed = false;

  constructor(options: SlotTunerOptions) {
    this.#options = options;
  }

  /** How many runs may be active now. */
  get limit(): number {
    return Math.min(this.#limit, this.#options.activeRuns() + rampSlots);
  }

  /** How many runs like the current ones would saturate the worker. Autoscalers compare demand with this. */
  get capacity(): number {
    return this.#capacity;
  }

  /** Starts sampling when a run arrives. Sampling continues until the worker is idle again. */
  wake(): void {
    if (!this.#cancelSample && !this.#closed) this.#scheduleSample(this.#options.readUsage());
  }

  close(): void {
    this.#closed = true;
    this.#cancelSample?.();
  }

  #scheduleSample(before: ResourceUsage): void {
    const { ports, readUsage, activeRuns, onChange } = this.#options;
    const startMs = ports.clock.monotonicMs();
    this.#cancelSample = ports.timers.after(sampleIntervalMs, () => {
      const usage = readUsage();
      const elapsedMs = Math.max(sampleIntervalMs, ports.clock.monotonicMs() - startMs);
      this.#loopDelayMs += smoothing * (elapsedMs - sampleIntervalMs - this.#loopDelayMs);
      this.#cpu += smoothing * ((usage.cpuMs - before.cpuMs) / elapsedMs - this.#cpu);
      this.#tune(activeRuns(), usage.memory);
      this.#cancelSample = undefined;
      if (activeRuns() > 0 || this.#loopDelayMs >= maxLoopDelayMs) this.#scheduleSample(usage);
      onChange();
    });
  }

  #tune(active: number, memory: number): void {
    // CPU use alone does not stop admission: a busy worker that is still responsive batches its work best.
    const pressure = Math.max(this.#loopDelayMs / maxLoopDelayMs, memory / maxMemory);
    this.#limit = clampSlots(pressure < 1 ? active + rampSlots : active / pressure);
    this.#capacity = active === 0 ? minTunedSlots : clampSlots(active / Math.max(pressure, Math.min(1, this.#cpu)));
  }
}

function clampSlots(slots: number): number {
  return Math.max(minTunedSlots, Math.min(maxTunedSlots, Math.floor(slots)));
}
