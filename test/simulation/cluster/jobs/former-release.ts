/** Loads what a simulated replica of the previous release consists of. */
import { join } from "node:path";
import type { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import type { Worker } from "../../../../src/cluster/worker/worker.ts";
import type { workflow } from "../../../../src/mod.ts";
import type { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { checkoutRelease, previousRelease } from "../../../support/releases.ts";

export interface FormerRelease {
  readonly CoordinatorCore: typeof CoordinatorCore;
  readonly RunsService: typeof RunsService;
  readonly Worker: typeof Worker;
  readonly workflow: typeof workflow;
}

export async function loadFormerRelease(): Promise<FormerRelease> {
  const load = (file: string) => import(join(checkoutRelease(previousRelease), "src", file));
  // Virtual time would pass while a module loads on demand.
  await (await load("testing/virtual-clock.ts")).virtualPorts().advance(0);
  return {
    CoordinatorCore: (await load("cluster/coordinator/coordinator-core.ts")).CoordinatorCore,
    RunsService: (await load("server/runs-service/runs-service.ts")).RunsService,
    Worker: (await load("cluster/worker/worker.ts")).Worker,
    workflow: (await load("mod.ts")).workflow,
  };
}
