/** Measures retained memory, excluding uncollected garbage. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

setFlagsFromString("--expose-gc");
const { Bun } = globalThis as { Bun?: { gc(isSynchronous: boolean): void } };
const gc = Bun ? () => Bun.gc(true) : (runInNewContext("gc") as () => void);

/**
 * Collects several times. V8 frees array buffers on a background thread that only the next collection waits for, a
 * `WeakRef` holds its target until the current job ends, and finalizers run later still.
 */
export async function collectGarbage(rounds: number = 4): Promise<void> {
  for (let count = 0; count < rounds; count++) {
    await new Promise((resolve) => setImmediate(resolve));
    gc();
  }
}

/** Returns the memory usage in bytes after garbage collection. */
export async function retainedMemory(rounds?: number): Promise<NodeJS.MemoryUsage> {
  await collectGarbage(rounds);
  return process.memoryUsage();
}
