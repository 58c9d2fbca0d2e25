/** The store that a command uses, chosen by --store, the environment or agentmatic.config.ts. */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import process from "node:process";
import { pathToFileURL } from "node:url";
import { type Env, environment } from "../../adapters/host/config/environment.ts";
import { type AppDescription, defaultAppStoreFile, findExportedApp } from "../../adapters/host/config/exported-app.ts";
import { loadSaverWrapper } from "../../adapters/host/config/saver-wrappers-from-env.ts";
import { findStoreVariable, storeUrlFromEnv } from "../../adapters/host/config/store-url-from-env.ts";
import { openStore } from "../../adapters/open-store/open-store-from-url.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { findConfigFile, findDefaultModule, flagError, loadGraphs } from "./load-graphs.ts";

/** The value of --store, or a store that the command has chosen itself. */
interface StoreChoice {
  readonly store?: Saver | string | undefined;
  readonly app?: boolean | undefined;
  /** Set by a command that checks the store's identity itself. */
  readonly skipsProbe?: boolean;
}

/** Calls `work` with the store, encrypted and compressed as it is for workers, and closes the store afterwards. `bare` lacks those wrappers. */
export async function withConfiguredStore<T>(
  flags: StoreChoice,
  work: (store: Saver, bare: Saver) => Promise<T>,
): Promise<T> {
  const setting = await storeSetting(flags, environment(), process.cwd());
  return await withStore(setting, storeSettingName(flags, setting), work, flags.skipsProbe);
}

/** Like `withConfiguredStore`, for a store that has been chosen. Errors about its URL name `field`. */
export async function withStore<T>(
  setting: Saver | string,
  field: string,
  work: (store: Saver, bare: Saver) => Promise<T>,
  skipsProbe = false,
): Promise<T> {
  const wrap = await loadSaverWrapper(environment());
  const bare = typeof setting === "string" ? await openStore(setting, { field }) : setting;
  const store = wrap(bare);
  try {
    // Fails early if the store is unreachable or not set up.
    if (!skipsProbe) await store.identity();
    return await work(store, bare);
  } finally {
    await store.close();
  }
}

/** Returns a store URL, or the saver that the configuration file exports. Throws `InvalidArgument` if none is configured. */
export async function storeSetting(flags: StoreChoice, env: Env, folder: string): Promise<Saver | string> {
  const store = await findStore(flags, env, folder);
  if (store) return store;
  // The file must exist, so that a worker whose variables are missing does not start on an empty store of its own.
  const appFile = resolve(folder, defaultAppStoreFile);
  if (existsSync(appFile) && (await findConfiguredApp(folder))) return `sqlite://${pathToFileURL(appFile).pathname}`;
  const alternatives =
    "AGENTMATIC_STORE, a store in agentmatic.config.ts, DATABASE_URL, PGHOST, AGENTMATIC_SQLITE_PATH";
  throw flagError("--store", `is required unless one of these is set: ${alternatives}`);
}

export async function findStore(flags: StoreChoice, env: Env, folder: string): Promise<Saver | string | undefined> {
  if (flags.app && flags.store) throw flagError("--app", "cannot be combined with --store");
  if (flags.app) return (await findAppStore(env, folder)).store;
  const config = findConfigFile(folder);
  const configured = config === undefined ? undefined : storeOf(await loadGraphs(config, folder));
  const warn = (message: string) => process.stderr.write(`warning: ${message}\n`);
  return flags.store || env.AGENTMATIC_STORE || configured || storeUrlFromEnv(env, warn);
}

/** Returns the app that the configuration file exports, if any. */
export async function findConfiguredApp(folder: string): Promise<AppDescription | undefined> {
  const config = findConfigFile(folder);
  return config === undefined ? undefined : findExportedApp(await loadGraphs(config, folder));
}

/** Returns the exported app, with the store that it would open itself. Throws `InvalidArgument` if there is no such app or file. */
export async function findAppStore(env: Env, folder: string): Promise<AppDescription & { store: Saver | string }> {
  const module = findDefaultModule(env, folder);
  const app = module === undefined ? undefined : findExportedApp(await loadGraphs(module, folder));
  if (!app)
    throw flagError(
      "--app",
      "needs agentmatic.config.ts or AGENTMATIC_GRAPHS to export one app; or else use --store URL",
    );
  const store = app.store ?? storeUrlFromEnv(env);
  if (store) return { ...app, store };
  const file = resolve(folder, defaultAppStoreFile);
  if (existsSync(file)) return { ...app, store: `sqlite://${pathToFileURL(file).pathname}` };
  throw flagError("--app", `found no store: ${file} does not exist. Start the app once, or set AGENTMATIC_STORE`);
}

/** Returns the flag or variable that an error about `store` should name. */
export function storeSettingName(flags: StoreChoice, store: Saver | string): string {
  return (!flags.store && typeof store === "string" && findStoreVariable(store, environment())) || "--store";
}

/** Finds `store` among a configuration module's exports, in its default export, its `config` export or its app. */
export function storeOf(module: Readonly<Record<string, unknown>>): Saver | string | undefined {
  for (const part of [module, module.default, module.config]) {
    if (typeof part === "object" && part !== null && "store" in part && part.store) return part.store as Saver | string;
  }
  return findExportedApp(module)?.store;
}
