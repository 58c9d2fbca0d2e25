/** Simulates process crashes in-process, over a shared memory store. */

import { MemorySaver, type Ports } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";

export interface CrashingProcess {
  readonly saver: MemorySaver;
  readonly ports: Ports;
  readonly isDead: () => boolean;
}

/** Simulates a process that dies after its `nth` write of `kind` is stored, but before it gets the response. */
export function crashAfterWrite(store: MemoryStore, kind: "commit" | "putWrites", nth: number): CrashingProcess {
  let writes = 0;
  let dead = false;
  const never = new Promise<never>(() => undefined);
  const saver = new Proxy(new MemorySaver({ store }), {
    get(target, key) {
      const value = Reflect.get(target, key, target) as unknown;
      if (typeof value !== "function") return value;
      return async (...args: unknown[]) => {
        if (dead) return await never;
        const result = (await value.apply(target, args)) as unknown;
        if (key === kind && ++writes === nth) dead = true;
        return dead ? await never : result;
      };
    },
  });
  const timers: Ports["timers"] = {
    after: (delayMs, run) => systemPorts.timers.after(delayMs, () => (dead ? undefined : run())),
  };
  return { saver, ports: { ...systemPorts, timers }, isDead: () => dead };
}

/** Returns ports whose clock runs 40 times faster, so that a dead process's lease expires quickly. */
export function fastClockPorts(): Ports {
  const { clock } = systemPorts;
  return { ...systemPorts, clock: { ...clock, monotonicMs: () => clock.monotonicMs() * 40 } };
}
