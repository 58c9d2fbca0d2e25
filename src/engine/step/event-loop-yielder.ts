/** Periodically yields to the event loop, so that a run without I/O does not starve other work. */
import type { Ports } from "../../ports.ts";

const stepsPerClockCheck = 32;
const timeSliceMs = 20;

export class EventLoopYielder {
  readonly #ports: Pick<Ports, "clock" | "timers">;
  #steps = 0;
  #startMs: number | undefined;

  constructor(ports: Pick<Ports, "clock" | "timers">) {
    this.#ports = ports;
  }

  /** Call before each superstep. Returns a promise to await if the run has used up its time slice. */
  yieldIfNeeded(): Promise<void> | undefined {
    if (++this.#steps % stepsPerClockCheck !== 0) return undefined;
    // The clock is read lazily, because its first call in a new process takes as long as a short run.
    const nowMs = this.#ports.clock.monotonicMs();
    this.#startMs ??= nowMs;
    return nowMs - this.#startMs > timeSliceMs ? this.#yield() : undefined;
  }

  async #yield(): Promise<void> {
    const { clock, timers } = this.#ports;
    await new Promise<void>((resolve) => void timers.after(0, resolve));
    this.#startMs = clock.monotonicMs();
  }
}
