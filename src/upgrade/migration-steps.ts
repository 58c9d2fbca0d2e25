import type { MigrationStep } from "./migration-step.ts";
import { indexOldDocuments } from "./steps/index-old-documents.ts";
import { scopeOldSchedules } from "./steps/scope-old-schedules.ts";

/** The steps that convert a store of any earlier release, in the order in which they run. Each has a file in `steps/`. */
export const migrationSteps: readonly MigrationStep[] = [indexOldDocuments, scopeOldSchedules];
