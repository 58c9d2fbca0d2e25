/** Preloaded by `--counts`. Counts a process's promises and heap allocation, and prints the totals at each SIGUSR2. */
import process from "node:process";
import { GCProfiler, getHeapStatistics, promiseHooks } from "node:v8";

let [promises, collectedBytes, reports] = [0, 0, 0];
const profiler = new GCProfiler();
profiler.start();
promiseHooks.onInit(() => void promises++);

process.on("SIGUSR2", () => {
  for (const { beforeGC, afterGC } of profiler.stop().statistics)
    collectedBytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize;
  profiler.start();
  console.log(`counts ${++reports}: ${promises} ${collectedBytes + getHeapStatistics().used_heap_size}`);
});
