import { availableParallelism } from "node:os";
import { defineConfig } from "vitest/config";
import { BudgetReporter } from "./test/support/runner/budget-reporter.ts";
import { longRun } from "./test/support/runner/long-run.ts";
import { needsOwnProcess, needsVitestLoader, selectTestFiles } from "./test/support/runner/tier.ts";

const projects = Object.groupBy(selectTestFiles(), projectOf);
const { e2e = [], isolated = [], loader = [], shared = [] } = projects;

/**
 * Node loads the package and its earlier releases itself, from its compile cache. Vitest's loader would transform a thousand
 * modules for each project, and turn each use of an import into a getter call. Node 22 cannot parse the `using` in some of them.
 */
const canLoadSources = "DisposableStack" in globalThis && !("Deno" in globalThis || "Bun" in globalThis);
const nativeSources = canLoadSources && { server: { deps: { external: [sourcePattern()] } } };

const budget = longRun?.minutes === undefined ? undefined : new BudgetReporter(longRun.minutes);

// biome-ignore lint/style/noDefaultExport: vitest reads its configuration from the default export
export default defineConfig({
  test: {
    globalSetup: ["test/support/runner/global-setup.ts"],
    setupFiles: ["test/support/runner/setup.ts"],
    pool: "forks",
    // A server remembers which modules Node loads, and that differs between the projects.
    sharedViteServer: !canLoadSources,
    // Loading the sources again for each file would take longer than most files' tests.
    isolate: false,
    // Many tests wait for leases and heartbeats, which would leave a core idle.
    maxWorkers: availableParallelism() + 1,
    // Timeouts only catch hangs. Speed is measured in bench/.
    testTimeout: 120_000,
    hookTimeout: 120_000,
    expect: { poll: { timeout: 30_000 } },
    // In a random order, the files that fit into the time budget are a fair sample.
    ...(longRun && { sequence: { shuffle: { files: true }, seed: longRun.seed } }),
    ...(budget && {
      reporters: ["default", "json", budget],
      // An interrupted test keeps running while its servers are closed.
      onUnhandledError: () => !budget.isBudgetUsed,
    }),
    // Projects start in alphabetical order, so the slow end-to-end files do not finish last.
    projects: [
      { extends: true, test: { name: "e2e", include: e2e, ...nativeSources } },
      { extends: true, test: { name: "isolated", include: isolated, isolate: true, ...nativeSources } },
      { extends: true, test: { name: "loader", include: loader, isolate: true } },
      { extends: true, test: { name: "shared", include: shared, ...nativeSources } },
    ],
  },
});

function projectOf(file: string): "e2e" | "isolated" | "loader" | "shared" {
  if (needsVitestLoader(file)) return "loader";
  // Examples are applications, which keep state in their modules.
  if (needsOwnProcess(file) || file.startsWith("examples/")) return "isolated";
  return /^test\/(e2e|smoke|integration\/(data|scenarios))\//.test(file) ? "e2e" : "shared";
}

function sourcePattern(): RegExp {
  const root = import.meta.dirname.replace(/[^\w/]/g, "\\$&");
  return new RegExp(`^${root}/(\\.agentmatic/releases/[^/]+/)?(src|adapters|dist)/`);
}
