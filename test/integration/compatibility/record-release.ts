// Usage: node test/integration/compatibility/record-release.ts CHECKOUT OUTPUT
// Records the public surface and sample data of a release. CHECKOUT is its source tree, with dependencies installed.
// Files that already exist in OUTPUT are kept.
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { gzipSync } from "node:zlib";
import { rolldown } from "rolldown";
import { loadPublicApi, readEntryPoints } from "./checkout.ts";
import { recordPeerDirectories } from "./peer-directories.ts";
import { runtimeSurfaces } from "./runtime-surface.ts";
import { listDocumentFields, readHistories, writeInFlightRun, writeInterruptedThreads } from "./sample-app.ts";
import { rawStores, type StoreFixture } from "./store-dumps.ts";
import { TypeSurface } from "./type-surface.ts";

/** Implementation details that the exported types expose, but that applications have no use for. */
const internalPaths = [
  /^\. MemoryStore /,
  /^\. Plan (?!(name|version|nodes|channels)$)/,
  / (binder|enforcer|onInterrupted|gateways|callSpan|checkRegion)$/,
  /^\. SupervisedAgent own$/,
  /\wSaver opener$/,
  / (WorkerServer endpoint|Telemetry spans|ClusterOptions transport dial|RunsEnv Variables|createOperationsApp \(\)) /,
];

const [checkout, output] = process.argv.slice(2).map((path) => resolve(path));
if (!checkout || !output) throw new Error("Usage: record-release.ts CHECKOUT OUTPUT");
mkdirSync(output, { recursive: true });
const recorders: Record<string, () => Promise<string>> = {
  "surface.json": async () => `${JSON.stringify(await recordSurface(checkout), null, 2)}\n`,
  "signatures.txt": async () => {
    using surface = new TypeSurface(checkout);
    return surface.reportSignatures();
  },
  "memory-saver.js.gz": () => bundleMemorySaver(checkout),
  "peers.json.gz": async () => JSON.stringify(await recordPeerDirectories(checkout)),
};
for (const store of Object.keys(rawStores)) {
  recorders[`${store}.json.gz`] = async () => JSON.stringify(await recordStore(checkout, store));
}
for (const [name, record] of Object.entries(recorders)) {
  if (existsSync(join(output, name))) continue;
  const text = await record();
  writeFileSync(join(output, name), name.endsWith(".gz") ? gzipSync(text) : text);
}
// The in-flight runs would keep the process alive.
process.exit(0);

async function recordSurface(checkout: string): Promise<object> {
  using surface = new TypeSurface(checkout);
  const types = Object.entries(surface.list((path) => internalPaths.some((pattern) => pattern.test(path))));
  const runtime: Record<string, string[]> = {};
  for (const [kind, list] of Object.entries(runtimeSurfaces)) runtime[kind] = (await list(checkout)).sort();
  return {
    types: Object.fromEntries(types.map(([path, names]) => [path, names.join(" ")]).sort()),
    requiredMembers: Object.fromEntries(
      surface
        .listInterfaces()
        .map(([entry, name]) => [`${entry} ${name}`, surface.requiredMembers(entry, name).join(" ")]),
    ),
    runtime,
  };
}

async function recordStore(checkout: string, name: string): Promise<StoreFixture> {
  await using cleanup = new AsyncDisposableStack();
  const api = await loadPublicApi(checkout);
  const store = await rawStores[name]!(cleanup);
  const saver = store.open(api);
  await saver.setup();
  await writeInterruptedThreads(api, saver);
  await writeInFlightRun(api, saver);
  const exportedThread: string[] = [];
  for await (const line of api.exportThread(saver, "eu")) exportedThread.push(line);
  const histories = await readHistories(api, saver);
  const documentFields = await listDocumentFields(saver);
  await saver.close();
  return { dump: await store.dump(), histories, documentFields, exportedThread };
}

/**
 * Freezes the release's memory saver, as a stand-in for a saver that a user wrote against that release. The result is a
 * function body that takes `exports` and `InstalledError`, because such a saver throws the installed package's errors.
 */
async function bundleMemorySaver(checkout: string): Promise<string> {
  const entry = `export { MemorySaver } from ${JSON.stringify(readEntryPoints(checkout).get("."))};`;
  const errors = join(checkout, "src", "errors.ts");
  await using build = await rolldown({
    input: "entry",
    cwd: checkout,
    treeshake: { moduleSideEffects: false },
    plugins: [
      {
        name: "memory-saver",
        resolveId: (id) => (id === "entry" ? id : null),
        load: (id) => (id === "entry" ? entry : null),
        transform: (code, id) =>
          id === errors
            ? code.replace(/^export class AgentmaticError .*?^\}/ms, "export const AgentmaticError = InstalledError;")
            : null,
      },
    ],
  });
  return (await build.generate({ format: "cjs", codeSplitting: false })).output[0].code;
}
