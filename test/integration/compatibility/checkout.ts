/** Loads the package through its public entry points, so that the same code runs against a release and against this checkout. */
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join, resolve } from "node:path";
import { gunzipSync } from "node:zlib";
import { root } from "../../support/imports.ts";
import type { Release } from "../../support/releases.ts";

const allEntries = [
  ".",
  "./cluster",
  "./langgraph",
  "./node",
  "./postgres",
  "./redis",
  "./s3",
  "./savers",
  "./sqlite",
  "./testing",
  "./transfer",
];

export type PublicApi = typeof import("../../../src/mod.ts") &
  typeof import("../../../adapters/cluster/mod.ts") &
  typeof import("../../../adapters/langgraph/mod.ts") &
  typeof import("../../../adapters/node/mod.ts") &
  typeof import("../../../adapters/postgres/mod.ts") &
  typeof import("../../../adapters/redis/mod.ts") &
  typeof import("../../../adapters/s3/mod.ts") &
  typeof import("../../../src/storage/savers.ts") &
  typeof import("../../../adapters/sqlite/mod.ts") &
  typeof import("../../../src/testing/mod.ts") &
  typeof import("../../../src/storage/transfer/mod.ts");

/** From 0.2 to 0.6, a graph with only a checkpointer polled the store's timers. */
export interface ReleasedTimers {
  stopTimers?(): Promise<void>;
}

/** Maps each entry point, such as `./sqlite`, to the absolute path of its source file. */
export function readEntryPoints(checkout: string): Map<string, string> {
  const { exports } = JSON.parse(readFileSync(join(checkout, "deno.json"), "utf8")) as {
    exports: Record<string, string>;
  };
  return new Map(Object.entries(exports).map(([entry, file]) => [entry, join(checkout, file)]));
}

/** Loads a module with Node's own loader, which is several times cheaper than vitest's for the whole package. */
export async function importFrom(checkout: string, file: string) {
  return createRequire(import.meta.url)(resolve(checkout, file));
}

/** The stores as `record-release.ts` recorded them before the first release with their format. */
export const formatSample = "format-6";

/** Reads what `record-release.ts` has recorded. Never edit these files to make a test pass. */
export function readFixture(source: Release | typeof formatSample, name: string): string {
  const folder = source === formatSample ? source : `release-${source}`;
  return gunzipSync(readFileSync(join(root, "test", "fixtures", folder, name))).toString();
}

export async function loadPublicApi(checkout: string, entries: readonly string[] = allEntries): Promise<PublicApi> {
  const files = readEntryPoints(checkout);
  const api = {};
  for (const entry of entries) Object.assign(api, await importFrom(checkout, files.get(entry)!));
  return api as PublicApi;
}
