// Usage: node test/integration/compatibility/record-release.ts CHECKOUT OUTPUT
// Records the sample data of a release. CHECKOUT is its source tree, with dependencies installed.
// Files that already exist in OUTPUT are kept.
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { gzipSync } from "node:zlib";
import { rolldown } from "rolldown";
import { loadPublicApi, readEntryPoints } from "./checkout.ts";
import { recordPeerDirectories } from "./peer-directories.ts";
import { listDocumentFields, readHistories, writeInFlightRun, writeInterruptedThreads } from "./sample-app.ts";
import { leaveStepsInFlight, loadAppApi } from "./steps-in-flight.ts";
import { rawStores, type StoreFixture } from "./store-dumps.ts";

const [checkout, output] = process.argv.slice(2).map((path) => resolve(path));
if (!checkout || !output) throw new Error("Usage: record-release.ts CHECKOUT OUTPUT");
mkdirSync(output, { recursive: true });
const recorders: Record<string, () => Promise<string>> = {
  "memory-saver.js.gz": () => bundleMemorySaver(checkout),
  "peers.json.gz": async () => JSON.stringify(await recordPeerDirectories(checkout)),
};
for (const store of Object.keys(rawStores)) {
  recorders[`${store}.json.gz`] = async () => JSON.stringify(await recordStore(checkout, store));
}
for (const store of ["sqlite", "postgres", "redis"]) {
  recorders[`steps-${store}.json.gz`] = async () => JSON.stringify(await recordSteps(checkout, store));
}
for (const [name, record] of Object.entries(recorders)) {
  if (existsSync(join(output, name))) continue;
  const text = await record();
  writeFileSync(join(output, name), gzipSync(text));
}
// The in-flight runs would keep the process alive.
process.exit(0);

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

async function recordSteps(checkout: string, name: string): Promise<object> {
  await using cleanup = new AsyncDisposableStack();
  const api = await loadAppApi(checkout);
  return await leaveStepsInFlight(api, await rawStores[name]!(cleanup));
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
