/**
 * Migrates the store of one zone. Each write leaves a state from which the next call continues:
 *
 * 1. The checks and a dry run, which write nothing.
 * 2. The format `migratingFormat`, which shuts out earlier releases, and on which this release does not start.
 * 3. The lease, and under it the steps.
 * 4. The current format.
 */

import { AgentmaticError } from "../errors.ts";
import { checkMayMigrate, checkPreviewIsKnown } from "../run/preview.ts";
import { readDocumentVersion } from "../run/store/document-scans-and-updates.ts";
import { formatAccessOf, setUpStore } from "../storage/checkpoint/custom-saver-format.ts";
import { migratingFormat, storeFormat } from "../storage/checkpoint/store-format.ts";
import { copyMarkerKey } from "../storage/store-copy/bulk-access-interface.ts";
import { checkStopped } from "./check-stopped.ts";
import { MigrationLease, migrationLeaseKey } from "./migration-lease.ts";
import type { MigrationContext } from "./migration-step.ts";
import { type RunStepsOptions, runMigrationSteps, type StepCount } from "./run-migration-steps.ts";

export interface MigrateStoreOptions extends Pick<RunStepsOptions, "dryRun" | "steps"> {
  /** The caller knows that no other process uses the store, so heartbeats are not watched. Default: false. */
  readonly isExclusive?: boolean;
  /** Further checks, such as of keys and the region. It runs before any content is read. */
  readonly check?: () => Promise<void>;
  /** Runs after all checks have passed, and before the first write. */
  readonly beforeWrite?: (format: number) => Promise<void>;
  readonly onProgress?: (phase: "checking" | "converting", progress: StepCount) => void;
}

export interface MigrationReport {
  /** The format that the store had, or undefined if it was new. */
  readonly format: number | undefined;
  readonly counts: readonly StepCount[];
  /** How long it took to read and decode the store once. */
  readonly readMs: number;
}

/**
 * Sets up a new store. On a current one it repeats the steps, which converts what a process of an earlier release has written since.
 *
 * @throws `FailedPrecondition`, with nothing changed, if a check fails or this process is a preview.
 */
export async function migrateStore(
  context: MigrationContext,
  options: MigrateStoreOptions = {},
): Promise<MigrationReport> {
  const { saver, ports } = context;
  const { dryRun = false, isExclusive = false } = options;
  const access = formatAccessOf(saver);
  const format = await access.open();
  if (format === undefined) {
    if (!dryRun) await setUpStore(saver);
    return { format, counts: [], readMs: 0 };
  }
  if (!dryRun) {
    checkPreviewIsKnown(saver);
    checkMayMigrate(`The ${saver.kind} store`);
  }
  await checkIsNoUnfinishedCopy(context);
  await options.check?.();
  const abandonedLease = (await readDocumentVersion(saver, migrationLeaseKey)) ?? null;
  if (!dryRun && !isExclusive) await checkStopped(saver, ports.timers);
  const startMs = ports.clock.monotonicMs();
  const onProgress = (progress: StepCount) => options.onProgress?.("checking", progress);
  const pending = await runMigrationSteps(context, { ...options, dryRun: true, onProgress });
  const readMs = ports.clock.monotonicMs() - startMs;
  if (dryRun) return { format, counts: pending, readMs };

  await options.beforeWrite?.(format);
  if (format < migratingFormat) await access.write(migratingFormat);
  const counts = await convert(context, new MigrationLease(saver, ports, abandonedLease), options);
  await access.write(storeFormat);
  return { format, counts, readMs };
}

async function convert(
  context: MigrationContext,
  lease: MigrationLease,
  options: MigrateStoreOptions,
): Promise<StepCount[]> {
  await lease.acquire();
  const onProgress = (progress: StepCount) => {
    lease.check();
    options.onProgress?.("converting", progress);
  };
  const counts = await runMigrationSteps(context, { ...options, onProgress }).catch(async (thrown: unknown) => {
    await lease.release().catch(() => {});
    throw thrown;
  });
  await lease.release();
  return counts;
}

async function checkIsNoUnfinishedCopy({ saver }: MigrationContext): Promise<void> {
  if ((await readDocumentVersion(saver, copyMarkerKey)) === undefined) return;
  const text = 'The store is an unfinished copy. Run "agentmatic store copy" again.';
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "unfinished-copy" } });
}
