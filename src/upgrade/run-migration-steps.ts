/** Runs the migration's steps on the store of one zone. It neither takes the lease nor changes the store's format. */

import type { MigrationContext, MigrationStep } from "./migration-step.ts";
import { migrationSteps } from "./migration-steps.ts";
import { withMainSaver } from "./select-saver.ts";

/** How many records a step has converted, or would convert in a dry run. */
export interface StepCount {
  readonly subject: string;
  readonly count: number;
}

export interface RunStepsOptions {
  /** Runs the checks, and decodes and counts the records without converting them. Default: false. */
  readonly dryRun?: boolean;
  /** Called before each page is converted, with the step's count including that page. It may throw to stop the migration. */
  readonly onProgress?: (progress: StepCount) => void | Promise<void>;
  /** Default: all steps. */
  readonly steps?: readonly MigrationStep[];
}

/** Runs every check, and then every step. Returns the count of each step. */
export async function runMigrationSteps(
  given: MigrationContext,
  { dryRun = false, onProgress, steps = migrationSteps }: RunStepsOptions = {},
): Promise<StepCount[]> {
  const context = await withMainSaver(given);
  for (const step of steps) await step.check?.(context);
  const counts: StepCount[] = [];
  for (const step of steps) {
    const { subject } = step;
    let count = 0;
    for await (const page of step.scan(context)) {
      count += page.count;
      await onProgress?.({ subject, count });
      if (!dryRun) await page.convert();
    }
    counts.push({ subject, count });
  }
  return counts;
}
