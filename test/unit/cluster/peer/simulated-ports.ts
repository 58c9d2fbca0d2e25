import type { Ports } from "../../../../src/ports.ts";
import { type VirtualPorts, virtualPorts } from "../../../../src/testing/virtual-clock.ts";
import { Simulator } from "../../../simulation/cluster/simulated-cluster.ts";

export type SimulatedPorts = Ports & Pick<VirtualPorts, "advance" | "settle">;

/**
 * Like `virtualPorts`, for code that does no real I/O. `VirtualClock` waits a real millisecond after each timer, and a
 * cluster of peers fires tens of thousands.
 */
export function simulatedPorts(seed: number): SimulatedPorts {
  const { clock: start, random, ids, logger } = virtualPorts({ seed });
  const sim = new Simulator(() => random.next());
  return {
    clock: { monotonicMs: () => start.monotonicMs() + sim.nowMs, wallMs: () => start.wallMs() + sim.nowMs },
    timers: { after: (delayMs, run) => sim.after(delayMs, run) },
    random,
    ids,
    logger,
    async advance(ms) {
      await sim.run(() => false, ms);
    },
    async settle(promise, { limitMs = 60_000 } = {}) {
      let isSettled = false;
      void Promise.allSettled([promise]).then(() => {
        isSettled = true;
      });
      if (await sim.run(() => isSettled, limitMs)) return await promise;
      throw new Error(`The promise did not settle within ${limitMs} ms of virtual time.`);
    },
  };
}
