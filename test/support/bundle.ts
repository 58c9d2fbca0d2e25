/**
 * Bundles the programs that tests start most often. A worker run from source spends half of its startup loading about a
 * thousand modules, and a test run starts hundreds of workers. test/e2e/runtime covers the unbundled sources, and
 * test/e2e/package covers the published build.
 */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync, statSync, utimesSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import { hashFiles } from "../../scripts/hash-files.ts";
import { root } from "./imports.ts";

/** Graph modules are bundled together with the worker, so that both use the same copy of the package. */
const entries = [
  "bin/agentmatic.ts",
  "bin/agentmatic-worker.ts",
  "adapters/host/liveness/liveness-thread.ts",
  "bin/loader/empty-module.ts",
  "src/mod.ts",
  "test/fixtures/graphs.ts",
  "test/e2e/cluster/event-graphs.ts",
  "test/e2e/cluster/graphs.ts",
  "test/e2e/cluster/langgraph-graphs.ts",
  "test/e2e/cluster/line-graphs.ts",
  "test/e2e/cluster/pause-graphs.ts",
  "test/e2e/cluster/deployments/rollout-graphs.ts",
  "test/e2e/cluster/rule-graphs.ts",
  "test/e2e/cluster/stream-graphs.ts",
  "test/e2e/cluster/tree-graphs.ts",
  "test/e2e/cluster/deployments/version-graphs.ts",
  "test/e2e/cluster/support/coordinator-child.ts",
  "test/e2e/cluster/support/peer-child.ts",
  "test/e2e/faults/sqlite-child.ts",
  "test/integration/scenarios/limited-job.ts",
  "test/integration/scenarios/keyed-job-child.ts",
  "test/e2e/runtime/test-runners-guest.ts",
  "test/e2e/security/graphs.ts",
  "test/e2e/security/worker-child.ts",
  "test/e2e/console/graphs.ts",
  "test/e2e/console/logging-graphs.ts",
  "test/integration/conformance/sqlite/child-process.ts",
  "test/integration/features/durability-child.ts",
  "test/integration/features/one-attempt-child.ts",
];
const sources = ["{src,adapters,bin,test}/**/!(*.test).ts", "package-lock.json"];
const cacheFolder = join(root, ".agentmatic", "test-bundle");
/** Outdated bundles are kept for this long, because a running test may still use them. */
const maxUnusedMs = 86_400_000;
const bundleFolder = await buildIfNeeded();

/** Returns whether a file, absolute or relative to the repository, has a bundled version. */
export function isBundled(file: string): boolean {
  return entries.includes(toEntry(file));
}

/** Returns the absolute path of a file's bundled version. */
export function bundled(file: string): string {
  if (!isBundled(file)) throw new Error(`${file} is not bundled. Add it to the entries in ${import.meta.filename}.`);
  return join(bundleFolder, toEntry(file).replace(/\.ts$/, ".js"));
}

function toEntry(file: string): string {
  return relative(root, resolve(root, file));
}

async function buildIfNeeded(): Promise<string> {
  const hash = hashFiles(sources).slice(0, 16);
  const folder = join(cacheFolder, hash);
  if (existsSync(folder)) {
    utimesSync(folder, new Date(), new Date());
    return folder;
  }
  mkdirSync(cacheFolder, { recursive: true });
  for (const name of readdirSync(cacheFolder)) {
    const other = join(cacheFolder, name);
    const usedAtMs = statSync(other, { throwIfNoEntry: false })?.mtimeMs ?? 0;
    if (Date.now() - usedAtMs > maxUnusedMs) rmSync(other, { recursive: true, force: true });
  }
  const draft = mkdtempSync(`${folder}-`);
  try {
    await build(draft);
    renameSync(draft, folder);
  } catch (error) {
    rmSync(draft, { recursive: true, force: true });
    // Another test process may have finished the same build first.
    if (!existsSync(folder)) throw error;
  }
  return folder;
}

async function build(dir: string): Promise<void> {
  const rolldown = await import("rolldown");
  await rolldown.build({
    cwd: root,
    input: Object.fromEntries(entries.map((file) => [file.replace(/\.ts$/, ""), file])),
    platform: "node",
    external: ["bun:sqlite", "jiti", /^@langchain\//, /^@aws-sdk\//],
    // adapters/host/package-info.ts expects shared chunks two levels below the root.
    output: { dir, chunkFileNames: "src/shared/[name]-[hash].js", keepNames: true },
  });
}
