/** `agentmatic store copy`, which moves everything to another store, and can encrypt it on the way. */

import type { Command } from "commander";
import { environment } from "../../adapters/host/config/environment.ts";
import { unquote } from "../../adapters/host/config/unquote-setting.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { migrateCommand, migratingFormat, storeFormat } from "../../src/storage/checkpoint/store-format.ts";
import { KeyRing } from "../../src/storage/savers.ts";
import { type CopyableSaver, tables } from "../../src/storage/store-copy/bulk-access-interface.ts";
import { copyStore } from "../../src/storage/store-copy/copy-store.ts";
import { leftBehindByExport } from "../../src/storage/transfer/export/left-behind-by-export.ts";
import { checkInStoreZone, machineLocation } from "../settings/machine-location.ts";
import { formatTable, outputFor } from "./output.ts";

const keysName = "AGENTMATIC_ENCRYPTION_KEYS";
const progressIntervalMs = 1_000;

const help = `
Stop every process that uses the source first. The source is not changed. Nothing
starts on the target until the copy has finished; after a crash, run the command again.
Give the target its region and zone in its URL.

Environment variables:
  AGENTMATIC_ENCRYPTION_KEYS   the first key encrypts the target; all of them read the source
  AGENTMATIC_REGION            where this command runs; must be in the source's zone

Example:
  agentmatic store copy --from sqlite:./agentmatic.db --to postgres://owner@db.internal/agents`;

export function defineStore(store: Command): void {
  store
    .command("copy")
    .description("copy everything from a stopped SQLite or Postgres store to an empty one")
    .requiredOption("--from <url>", "the source: sqlite:FILE or postgres://…")
    .requiredOption("--to <url>", "the empty target: sqlite:FILE or postgres://…")
    .addHelpText("after", help)
    .action(copy);
}

async function copy(options: { readonly from: string; readonly to: string }, command: Command): Promise<void> {
  const output = outputFor(command);
  const keyList = environment()[keysName];
  const keys = keyList === undefined ? undefined : KeyRing.parse(keyList, keysName);
  await using from = await openCopyable("--from", options.from);
  await using to = await openCopyable("--to", options.to);
  output.note("Checking that the source is stopped");
  if (await from.bulk.isInUse())
    throw new AgentmaticError(
      "FailedPrecondition",
      "The source is in use. Stop every process that uses it, and copy again.",
    );
  // The source is read first, so that a mistyped URL fails before the target is created.
  const needsMigration = (await from.formatAccess.open()) !== storeFormat;
  await from.identity();
  await checkInStoreZone(from);
  // An interrupted copy of an older store has left this format, which `setup()` refuses.
  if ((await to.formatAccess.open()) !== migratingFormat) await to.setup();
  let nextNoteMs = 0;
  const counts = await copyStore(from, to, {
    keys,
    zones: machineLocation().zones,
    onProgress(table, copied, total) {
      if (copied < total && performance.now() < nextNoteMs) return;
      nextNoteMs = performance.now() + progressIntervalMs;
      output.note(`Copied ${copied} of ${total} ${table}`);
    },
  });
  output.print({ counts, encryptedWith: keys?.current, needsMigration }, () => {
    const rows = tables.map((table) => [table, String(counts[table])]);
    const state = keys ? `encrypted with key ${keys.current}` : "not encrypted";
    const next = needsMigration ? ` It holds the data of an earlier release, so run ${migrateCommand} on it.` : "";
    return `${formatTable(["RECORDS", "IN BOTH STORES"], rows)}\nThe copy is complete, and ${state}.${next}`;
  });
}

/** AGENTMATIC_STORE_REGION is ignored, because it would label the target with the source's region, wherever the target is. */
async function openCopyable(flag: string, setting: string): Promise<CopyableSaver & AsyncDisposable> {
  const url = unquote(setting);
  if (/^sqlite:/i.test(url)) return (await import("../../adapters/sqlite/mod.ts")).SqliteSaver.fromUrl(url);
  if (/^(jdbc:)?postgres/i.test(url))
    return (await import("../../adapters/postgres/mod.ts")).PostgresSaver.fromUrl(url, { statementTimeoutMs: 0 });
  const alternative = `For other stores, copyThread() and exportThread() copy threads, and leave these behind: ${leftBehindByExport().join(", ")}`;
  throw invalid(flag, `must be the URL of a SQLite or Postgres store. ${alternative}`);
}
