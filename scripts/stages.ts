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

/** Limits for the summary of failed tests. */
const shown = { tests: 5, lines: 3, chars: 200 } as const;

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

/** Repeats failures and their replay commands, because CI often keeps only the end of a long log. */
export function printFailures(failures: readonly Failure[]): void {
  for (const { title, text } of failures.slice(0, shown.tests)) {
    console.log(`FAIL ${title}`);
    const lines = text.split("\n").filter((line, at) => at < shown.lines || line.includes("AGENTMATIC_TEST_SEED"));
    for (const line of lines) console.log(`     ${line.slice(0, shown.chars)}`);
  }
}

/** Prints the last line of a command, and sets its exit code. */
export function reportResult({ passed, failed, skipped }: Counts): void {
  console.log(`${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ""}`);
  process.exitCode = failed > 0 ? 1 : 0;
}
