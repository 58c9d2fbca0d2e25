import type { Outcome } from "./command.ts";

/** A named verification step. */
export interface Stage {
  name: string;
  /** Starts together with the previous stage, so it must not depend on that one. */
  isConcurrent?: boolean;
  work(): Promise<Outcome>;
}

export interface Counts {
  passed: number;
  failed: number;
  skipped: number;
}

export interface Failure {
  title: string;
  text: string;
}

/** Runs the stages in order, printing a status line for each and the output of those that fail. */
export async function runStages(stages: readonly Stage[]): Promise<Counts & { failures: Failure[] }> {
  const counts: Counts = { passed: 0, failed: 0, skipped: 0 };
  const failures: Failure[] = [];
  const runStage = async ({ name, work }: Stage) => {
    const start = performance.now();
    const { ok, output, skipped = false } = await work();
    if (skipped) console.log(`skip ${name}`);
    else printStage(ok, name, performance.now() - start);
    if (!ok || skipped) process.stdout.write(`${output.trimEnd()}\n`);
    counts[skipped ? "skipped" : ok ? "passed" : "failed"]++;
    if (!ok && !skipped) failures.push({ title: name, text: output });
  };
  const started: Promise<void>[] = [];
  for (const stage of stages) {
    if (!stage.isConcurrent) await Promise.all(started);
    started.push(runStage(stage));
  }
  await Promise.all(started);
  return { ...counts, failures };
}

export function printStage(ok: boolean, name: string, ms: number): void {
  console.log(`${ok ? "ok  " : "FAIL"} ${name.padEnd(44)} ${(ms / 1_000).toFixed(1)} s`);
}
