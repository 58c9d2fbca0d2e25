import { mkdir, writeFile } from "node:fs/promises";
import { environment } from "../../adapters/host/config/environment.ts";
import { loadSaverWrapper } from "../../adapters/host/config/saver-wrappers.ts";
import { openStore } from "../../adapters/host/config/store-url.ts";
import type { Saver } from "../../src/checkpoint/saver.ts";
import { invalid } from "../../src/errors.ts";
import type { Logger } from "../../src/ports.ts";

/** Creates ./.agentmatic, hidden from Git and from other users, and returns the URL of a SQLite database in it. */
export async function createDefaultStore(file: string): Promise<string> {
  const isNew = await mkdir(".agentmatic", { recursive: true, mode: 0o700 });
  if (isNew) await writeFile(".agentmatic/.gitignore", "*\n");
  return `sqlite:./.agentmatic/${file}`;
}

/** Opens the store with the encryption and compression that workers apply in the same environment. */
export async function openServerStore(store: Saver | string, logger: Logger): Promise<Saver> {
  const wrap = await loadSaverWrapper(environment(), logger);
  const saver = wrap(typeof store === "string" ? await openStore(store, { logger, field: "--store" }) : store);
  if (!saver.shared) throw invalid("--store", "must be shared with the workers; use SQLite, Postgres, Redis or S3");
  await saver.setup();
  return saver;
}
