/** Keeps the time that each test file took when it last passed, for `scripts/slow-tests.ts`. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import type { Reporter, TestModule } from "vitest/node";
import { root } from "../imports.ts";

const timesFile = join(root, ".agentmatic", "test-times.json");

/** Returns milliseconds by file. */
export function readFileTimes(): Record<string, number> {
  return existsSync(timesFile) ? JSON.parse(readFileSync(timesFile, "utf8")) : {};
}

/**
 * Measures how long a file occupies one of vitest's workers, from the end of that worker's previous file. Unlike the times in vitest's
 * own report, that includes starting a process and importing modules.
 */
// biome-ignore lint/style/noDefaultExport: vitest loads a reporter from the default export
export default class FileTimesReporter implements Reporter {
  readonly #times: Record<string, number> = {};
  readonly #lastEndMsByWorker: Map<number, number> = new Map();
  #startMs = 0;

  onTestRunStart(): void {
    this.#startMs = performance.now();
  }

  onTestModuleEnd(module: TestModule): void {
    const [worker, nowMs] = [module.diagnostic().concurrencyId, performance.now()];
    const elapsedMs = nowMs - (this.#lastEndMsByWorker.get(worker) ?? this.#startMs);
    this.#lastEndMsByWorker.set(worker, nowMs);
    if (module.ok()) this.#times[relative(root, module.moduleId)] = Math.round(elapsedMs);
  }

  onTestRunEnd(): void {
    mkdirSync(dirname(timesFile), { recursive: true });
    writeFileSync(timesFile, JSON.stringify({ ...readFileTimes(), ...this.#times }, null, 2));
  }
}
