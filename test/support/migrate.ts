/** Migrates the stores of earlier releases, as `agentmatic-worker --migrate --stopped` does. */
import { createRequire } from "node:module";
import { join } from "node:path";
import { collectPlans, type Graphs } from "../../adapters/host/config/exported-graphs.ts";
import { systemPorts } from "../../src/ports.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { type MigrationReport, migrateStore } from "../../src/upgrade/migrate-store.ts";
import { checkoutRelease } from "./releases.ts";

/** Does not watch for live processes, which takes seconds. The saver stays open and can be used. */
export function migrate(saver: Saver, graphs?: Graphs): Promise<MigrationReport> {
  const plans = new Map((graphs ? collectPlans(graphs) : []).map((plan) => [plan.name, plan]));
  return migrateStore({ saver, ports: systemPorts, graphs: plans }, { isExclusive: true });
}

/** Opens a SQLite file from before the first release with 0.8, which gives it the oldest format that this checkout migrates. */
export async function raiseToReleasedFormat(path: string): Promise<void> {
  const released: typeof import("../../adapters/sqlite/mod.ts") = createRequire(import.meta.url)(
    join(checkoutRelease("0.8.0"), "adapters/sqlite/mod.ts"),
  );
  await using saver = new released.SqliteSaver({ path });
  await saver.setup();
}
