/** `agentmatic keys …`: shows which encryption keys a store still needs, and moves its documents to the current one. */

import process from "node:process";
import type { Command } from "commander";
import { environment } from "../../adapters/host/config/environment.ts";
import { zonesFrom } from "../../adapters/host/config/residency-zones.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { systemPorts } from "../../src/ports.ts";
import { Zones } from "../../src/run/residency/zones.ts";
import { zoneStores } from "../../src/run/store/document-index.ts";
import { withStoreClock } from "../../src/run/store/store-clock.ts";
import { isInStoreZone } from "../../src/server/runs-service/is-in-store-zone.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { countKeyUsage, type KeyUsage } from "../../src/storage/key-rotation/count-key-usage.ts";
import { rewrapDocuments, rewrappedCollections } from "../../src/storage/key-rotation/rewrap-documents.ts";
import { withConfiguredStore } from "../settings/configured-store.ts";
import { formatCount } from "./format-count.ts";
import { formatTable, outputFor } from "./output.ts";
import { storeOption } from "./store-option.ts";

interface Options {
  readonly store?: string;
}

export function defineKeys(keys: Command): void {
  keys
    .command("status")
    .description("count what each key protects; exits with 1 if a key is missing")
    .option(...storeOption)
    .action(async (options: Options, command: Command) => {
      const usage = await withStoreInZone(options, (store) => countKeyUsage(store));
      outputFor(command).print({ keys: usage }, () => [formatUsage(usage), ...usage.flatMap(adviceFor)].join("\n"));
      if (usage.some(({ state }) => state === "missing")) process.exitCode = 1;
    });

  keys
    .command("rewrap")
    .description("encrypt the documents that outlive threads with the current key; exits with 1 if some are unreadable")
    .option(...storeOption)
    .action(async (options: Options, command: Command) => {
      const result = await withStoreInZone(options, async (store) => {
        const ports = withStoreClock(systemPorts, store);
        await ports.clock.sync?.();
        return await rewrapDocuments(store, ports);
      });
      const { rewrapped, busy, unreadable } = result;
      outputFor(command).print(result, () =>
        [
          `${formatCount(rewrapped, "document")} moved to the current key`,
          ...(busy > 0 ? [`${formatCount(busy, "document")} in use or due; run this again in a minute`] : []),
          ...(unreadable > 0
            ? [`${formatCount(unreadable, "document")} unreadable; use the workers' keys and compression settings`]
            : []),
        ].join("\n"),
      );
      if (unreadable > 0) process.exitCode = 1;
    });
}

/** Both commands fetch the content of every tenant, whatever its residency rule. */
function withStoreInZone<T>(options: Options, work: (store: Saver) => Promise<T>): Promise<T> {
  const env = environment();
  const location = { region: env.AGENTMATIC_REGION ?? "", zones: new Zones(zonesFrom(env)) };
  return withConfiguredStore(options, async (saver) => {
    for (const store of zoneStores(saver)) {
      if (await isInStoreZone(location, store)) continue;
      const text = `This command reads the content of a store in ${(await store.identity()).region}, but this machine's region is ${location.region || "not set"}. Run it in the store's zone, with AGENTMATIC_REGION set.`;
      throw new AgentmaticError("ResidencyViolation", text);
    }
    return await work(saver);
  });
}

function formatUsage(usage: readonly KeyUsage[]): string {
  const rows = usage.map(({ key, state, threads, runs, documents }) => {
    const counts = Object.entries(documents).map(([collection, count]) => `${count} ${collection}`);
    return [key, state, String(threads), String(runs), counts.join(", ") || "0"];
  });
  return formatTable(["KEY", "STATE", "THREADS", "RUNS", "DOCUMENTS"], rows);
}

function adviceFor({ key, state, threads, runs, documents }: KeyUsage): string[] {
  if (state === "current") return [];
  if (state === "missing")
    return [`Key ${key} is missing. Add it to AGENTMATIC_ENCRYPTION_KEYS, after the current key.`];
  if (rewrappedCollections.some((collection) => documents[collection]))
    return [`Key ${key} is still needed. Run "agentmatic keys rewrap".`];
  if (threads + runs + Object.keys(documents).length > 0)
    return [`Key ${key} is needed until that data has expired or been deleted.`];
  return [`Key ${key} protects nothing in this store. Keep a copy for as long as you keep older backups.`];
}
