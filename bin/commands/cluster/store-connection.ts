/** Serves the runs API to one command straight from a store, for apps that open no port. */

import process from "node:process";
import { type Command, Option } from "commander";
import { createDialer } from "../../../adapters/cluster/transport/worker-dialer.ts";
import { environment } from "../../../adapters/host/config/environment.ts";
import { zonesFrom } from "../../../adapters/host/config/residency-zones.ts";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { invalid } from "../../../src/errors.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { RunsApi, RunWait } from "../../../src/run/api/runs-api.ts";
import { correctDeclaredRegion } from "../../../src/run/residency/platform-location.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import { explainPatchNeed, listPatchNeeds, waitsForCode } from "../../../src/run/versions/patch-needs.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { findAppStore, withStore } from "../../project/configured-store.ts";
import { appOption } from "../store-option.ts";

export interface StoreFlags {
  readonly store?: string;
  readonly app?: boolean;
}

export function addStoreFlags(command: Command): Command {
  return command
    .option("--store <url>", "use this store directly instead of a server")
    .addOption(new Option(...appOption).conflicts("store"));
}

/** Returns the flag that a suggested command needs to reach the same store. It leaves out the URL, which may have a password. */
export function storeFlagOf(command: Command): string {
  const { store, app } = command.opts<StoreFlags>();
  return app ? " --app" : store === undefined ? "" : " --store URL";
}

/** Runs that `work` starts are only stored. The app, or a cluster's coordinator, adopts them. */
export async function withStoreRuns<T>(command: Command, work: (runs: Required<RunsApi>) => Promise<T>): Promise<T> {
  const { store, server } = command.optsWithGlobals<StoreFlags & { server?: string }>();
  if (server !== undefined) throw invalid("--server", "cannot be combined with --store or --app");
  const env = environment();
  const app = store === undefined ? await findAppStore(env, process.cwd()) : undefined;
  return await withStore(app?.store ?? store!, app ? "--app" : "--store", async (saver) => {
    await using coordinator = new WorkerlessCoordinator({
      // A command of a newer release must not migrate the store under a running app.
      saver: overrideMethods(saver, { setup: async () => {} }),
      workers: [],
      dialer: createDialer({ transport: "grpc" }),
      ports: systemPorts,
      requestScoped: true,
      region: commandRegion() ?? app?.region ?? "",
      zones: new Zones(app?.zones ?? zonesFrom(env)),
      defaultRule: app?.defaultRule,
    });
    coordinator.loadedPlans = app?.plans ?? [];
    const service = new RunsService(coordinator, { ownsThread: () => false });
    try {
      return await work(service.api);
    } finally {
      service.close();
    }
  });
}

/** Returns the region in which this command prints what it reads, if that is declared. */
export function commandRegion(): string | undefined {
  const declared = environment().AGENTMATIC_REGION?.trim();
  return declared ? correctDeclaredRegion(declared) : undefined;
}

class WorkerlessCoordinator extends CoordinatorCore {
  override async explainWait(record: RunRecord): Promise<RunWait> {
    const wait = await super.explainWait(record);
    const need = waitsForCode(record) && listPatchNeeds(record.state).at(-1);
    const message = need
      ? `A worker has put the run back, because ${explainPatchNeed(record.spec.graph.name, need)}.`
      : "The run is stored, and waits for the app or a worker. Only a server can tell whether one is running.";
    return wait.reason === "no-worker" ? { ...wait, message } : wait;
  }
}
