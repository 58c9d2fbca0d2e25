/** Measures this process for resource-based admission. */
import process from "node:process";
import { getHeapStatistics } from "node:v8";
import type { ResourceUsage } from "../../../src/cluster/worker/slot-tuner.ts";
import type { RuntimeName } from "../create-runtime.ts";

export interface MemoryBudget {
  /** The resident size at which the process drains and exits. */
  readonly maxBytes: number | undefined;
  /** How many worker processes share the container. */
  readonly processes: number;
}

/** Memory use is relative to the tightest of the JavaScript heap's limit, the container's limit and `maxBytes`. */
export function createUsageReader(runtime: RuntimeName, budget: MemoryBudget): () => ResourceUsage {
  // Deno needs a permission to read the container's limit.
  const containerBytes = (runtime !== "deno" && process.constrainedMemory()) || Number.POSITIVE_INFINITY;
  const limitBytes = Math.min(containerBytes / budget.processes, budget.maxBytes ?? containerBytes);
  return () => {
    const { user, system } = process.cpuUsage();
    // Bun takes milliseconds to emulate V8's heap statistics.
    const heap = runtime === "bun" ? 0 : heapFraction();
    return { cpuMs: (user + system) / 1_000, memory: Math.max(heap, process.memoryUsage.rss() / limitBytes) };
  };
}

function heapFraction(): number {
  const statistics = getHeapStatistics();
  return statistics.used_heap_size / statistics.heap_size_limit;
}
