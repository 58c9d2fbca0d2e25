import { createRequire } from "node:module";
import process from "node:process";
import { pathToFileURL } from "node:url";
import type { Saver } from "../../../src/mod.ts";

interface Entries {
  "": typeof import("../../../src/mod.ts");
  "/ai-sdk": typeof import("../../../src/sdk/ai-sdk/mod.ts");
  "/ai-sdk/turn": typeof import("../../../src/sdk/ai-sdk/turn/mod.ts");
  "/app": typeof import("../../../adapters/app/mod.ts");
  "/client": typeof import("../../../src/sdk/agent/remote/mod.ts");
  "/cluster": typeof import("../../../adapters/cluster/mod.ts");
  "/langgraph": typeof import("../../../adapters/langgraph/mod.ts");
  "/node": typeof import("../../../adapters/node/mod.ts");
  "/postgres": typeof import("../../../adapters/postgres/mod.ts");
  "/redis": typeof import("../../../adapters/redis/mod.ts");
  "/s3": typeof import("../../../adapters/s3/mod.ts");
  "/sqlite": typeof import("../../../adapters/sqlite/mod.ts");
  "/testing": typeof import("../../../src/testing/mod.ts");
}

/** Imports from dist, which is what users run, or from the release in `BENCH_RELEASE`. The types come from the source, so type checks need no build. */
export function importBuilt<Entry extends keyof Entries>(entry: Entry): Promise<Entries[Entry]> {
  const [specifier, release] = [`agentmatic${entry}`, process.env.BENCH_RELEASE];
  return import(release ? pathToFileURL(createRequire(`${release}/`).resolve(specifier)).href : specifier);
}

/** Imports a file that is installed in a folder of `tools`. It has no types, because type checks do not install it. */
export function importTool(folder: string, path: string) {
  return import(new URL(`../../../tools/${folder}/node_modules/${path}`, import.meta.url).href);
}

export const storeUrl: string = process.env.AGENTMATIC_STORE ?? "";

export async function openSaver(): Promise<Saver> {
  if (storeUrl.startsWith("redis")) return (await importBuilt("/redis")).RedisSaver.fromUrl(storeUrl);
  if (storeUrl.startsWith("s3")) return (await importBuilt("/s3")).S3Saver.fromUrl(storeUrl);
  if (storeUrl.startsWith("sqlite")) return (await importBuilt("/sqlite")).SqliteSaver.fromUrl(storeUrl);
  return (await importBuilt("/postgres")).PostgresSaver.fromUrl(storeUrl);
}
