/** Monitors memory use, so that the process can drain before the operating system kills it. */
import process from "node:process";
import type { Timers } from "../../../src/ports.ts";

export interface MemoryLimit {
  readonly timers: Timers;
  readonly maxBytes: number;
  /** Called once, when memory use has stayed above the limit. */
  readonly onOver: (bytes: number) => void;
  /** Resident bytes of this process. */
  readonly resident?: () => number;
}

const sampleIntervalMs = 1_000;
/** Consecutive samples that must exceed the limit, so that a brief spike does not cause a restart. */
const requiredSamples = 5;

/** Starts monitoring and returns a function that stops it. */
export function watchMemoryUsage({ timers, maxBytes, onOver, resident = residentBytes }: MemoryLimit): () => void {
  let samplesOverLimit = 0;
  let cancel = () => {};
  const sample = () => {
    const bytes = resident();
    samplesOverLimit = bytes > maxBytes ? samplesOverLimit + 1 : 0;
    if (samplesOverLimit === requiredSamples) onOver(bytes);
    else cancel = timers.after(sampleIntervalMs, sample);
  };
  sample();
  return () => cancel();
}

function residentBytes(): number {
  return process.memoryUsage.rss();
}

/** Gives each child process a slightly different limit, so that they do not all restart at once. */
export function staggerLimit(
  maxBytes: number,
  { index, count }: { readonly index: number; readonly count: number },
): number {
  return maxBytes * (1 - (0.2 * index) / count);
}
