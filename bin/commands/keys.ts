/** `agentmatic keys …`: shows which encryption keys a store still needs, and moves its documents to the current one. */

import process from "node:process";
import type { Command } from "commander";
import { systemPorts } from "../../src/ports.ts";
import { zoneStores } from "../../src/run/store/document-index.ts";
import { withStoreClock } from "../../src/run/store/store-clock.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { countKeyUsage, type KeyUsage } from "../../src/storage/key-rotation/count-key-usage.ts";
import { rewrapDocuments, rewrappedCollections } from "../../src/storage/key-rotation/rewrap-documents.ts";
import { withConfiguredStore } from "../project/configured-store.ts";
import { checkInStoreZone } from "../settings/machine-location.ts";
import { formatCount } from "./format-count.ts";
import { formatTable, outputFor } from "./output.ts";
import { appOption, storeOption } from "./store-option.ts";

interface Options {
  readonly store?: string;
}

export function defineKeys(keys: Command): void {
  keys
    .command("status")
    .description("count what each key protects; exits with 1 if a key is missing")
    .option(...storeOption)
    .option(...appOption)
    .action(async (options: Options, command: Command) => {
      const usage = await withStoreInZone(options, (store) => countKeyUsage(store));
      outputFor(command).print({ keys: usage }, () => [formatUsage(usage), ...usage.flatMap(adviceFor)].join("\n"));
      if (usage.some(({ state }) => state === "missing")) process.exitCode = 1;
    });

  keys
    .command("rewrap")
    .description(
      "encrypt waiting signals and long-lived documents with the current key; exits with 1 if some are unreadable",
    )
    .option(...storeOption)
    .option(...appOption)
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

function withStoreInZone<T>(options: Options, work: (store: Saver) => Promise<T>): Promise<T> {
  return withConfiguredStore(options, async (saver) => {
    for (const store of zoneStores(saver)) await checkInStoreZone(store);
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
