/** Chooses and opens an app's store. */

import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import process from "node:process";
import { invalid } from "../../src/errors.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { environment } from "../host/config/environment.ts";
import { defaultAppStoreFile } from "../host/config/exported-app.ts";
import { checkDefaultStoreAllowed, sqliteUrl, storeUrlFromEnv } from "../host/config/store-url-from-env.ts";
import type { Runtime } from "../host/create-runtime.ts";
import { openWorkerStore } from "../open-store/open-worker-store.ts";
import type { AppSettings } from "./app-options.ts";

export type Store = Saver | string;

/** Next.js runs its standalone server in this folder, and deletes the folder at each build. */
const standaloneFolder = /[\\/]\.next[\\/]standalone([\\/].*)?$/;

export function chooseStore({ options }: AppSettings): Store {
  return options.store ?? storeUrlFromEnv(environment()) ?? sqliteUrl(defaultStoreFile());
}

/** Throws `FailedPrecondition` in production if no store is configured. */
export async function openAppStore(settings: AppSettings, runtime: Pick<Runtime, "env" | "ports">): Promise<Saver> {
  const warn = (message: string) => runtime.ports.logger.log("warn", message);
  const chosen = settings.options.store ?? storeUrlFromEnv(runtime.env, warn);
  if (chosen === undefined) checkDefaultStoreAllowed(runtime.env, defaultStoreFile());
  const store = chosen ?? sqliteUrl(defaultStoreFile());
  const env = settings.isIsolated ? { ...runtime.env, AGENTMATIC_STORE_REGION: undefined } : runtime.env;
  const saver = await openWorkerStore({ ...runtime, env }, store);
  const relativePath = typeof store === "string" ? /^sqlite:([^/?][^?]*)/.exec(store)?.[1] : undefined;
  const file = relativePath && resolve(decodeURIComponent(relativePath));
  if (file && standaloneFolder.test(file))
    warn(
      `Runs are stored in ${file}, which the next "next build" deletes. Stop the server, move the file out of .next, and name its absolute path in AGENTMATIC_SQLITE_PATH.`,
    );
  return saver;
}

/** A file that an earlier release has created in the standalone folder stays in use, because it has runs. */
function defaultStoreFile(): string {
  const [folder, file] = [process.cwd(), `./${defaultAppStoreFile}`];
  if (!standaloneFolder.test(folder) || existsSync(file)) return file;
  return join(folder.replace(standaloneFolder, "/"), file);
}

/** Throws `InvalidArgument` if the two are evidently different. Two savers of one kind need `checkSameStore`. */
export function checkMayBeSameStore(name: string, open: Store, given: Store): void {
  if (open === given) return;
  const areSavers = typeof open !== "string" && typeof given !== "string";
  if (!areSavers || open.kind !== given.kind || open.kind === "memory") throw twoStoresError(name);
}

/** A reload that creates its own saver again passes a new object for the same store. */
export async function checkSameStore(name: string, open: Saver, given: Saver): Promise<void> {
  await given.setup();
  const [first, second] = await Promise.all([open.identity(), given.identity()]);
  if (first.id !== second.id) throw twoStoresError(name);
}

function twoStoresError(name: string): Error {
  return invalid(
    "name",
    `an app named "${name}" is already open in this process on another store; close it first, or give this app another name`,
  );
}
