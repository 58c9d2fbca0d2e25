import { mkdtempSync, statfsSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { isLong } from "./seed.ts";

const sharedMemory = "/dev/shm";
/** The shared Postgres server keeps every test's database until the run ends. */
const minFreeBytes = 8 * 1024 ** 3;

/**
 * Creates a temporary directory for a store's files, in memory if there is room. Stores sync on every commit, so on a
 * disk concurrent tests mostly wait for each other. Files in memory survive a killed process just as well.
 * Benchmarks and `npm run test:long` always use the disk.
 */
export function createDataDirectory(store: string): string {
  const isInMemory = process.env.VITEST !== undefined && !isLong && freeSharedBytes() >= minFreeBytes;
  return mkdtempSync(join(isInMemory ? sharedMemory : tmpdir(), `agentmatic-${store}-`));
}

function freeSharedBytes(): number {
  try {
    const { bavail, bsize } = statfsSync(sharedMemory);
    return Math.min(bavail * bsize, process.availableMemory());
  } catch {
    return 0;
  }
}
