import type { Ports } from "../../../src/ports.ts";
import {
  describeStoppedApp,
  hasUnfinishedRun,
  listAbandonedGraphs,
  openAppRecords,
} from "../../../src/server/runs-service/app-records.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { type Check, warning } from "./setup-checks.ts";

/** Warns of each stopped app that has unfinished runs of a graph which a later app lists. */
export async function checkApps(saver: Saver, ports: Pick<Ports, "clock" | "ids">): Promise<Check[]> {
  const all = await openAppRecords(saver, ports).values();
  const checks: Check[] = [];
  for (const app of all) {
    const graphs = new Set(all.flatMap((other) => listAbandonedGraphs(app, other, all, ports.clock.wallMs())));
    if (await hasUnfinishedRun(saver, app.name, [...graphs]))
      checks.push(warning("store", describeStoppedApp(app.name)));
  }
  return checks;
}
