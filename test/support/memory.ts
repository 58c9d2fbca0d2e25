/** What this process holds, without what it only has not freed yet. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

setFlagsFromString("--expose-gc");
const gc = runInNewContext("gc") as () => void;

/**
 * One collection is not enough. V8 frees array buffers on another thread after it has returned, and only the next one
 * waits for that; a `WeakRef` holds its target to the end of the turn; finalizers let go of more in a later one.
 */
export async function collectGarbage(): Promise<void> {
  for (let count = 0; count < 4; count++) {
    await new Promise((resolve) => setImmediate(resolve));
    gc();
  }
}

/** In bytes. */
export async function heldMemory(): Promise<NodeJS.MemoryUsage> {
  await collectGarbage();
  return process.memoryUsage();
}
