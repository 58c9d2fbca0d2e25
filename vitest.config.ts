import { globSync } from "node:fs";
import { availableParallelism } from "node:os";
import { relative } from "node:path";
import { defineConfig } from "vitest/config";
import { BaseSequencer, type TestSpecification } from "vitest/node";
import { splitLongRun } from "./test/support/long-run-shards.ts";
import { isLong } from "./test/support/seed.ts";
import { isInCurrentTier, mocksModules, needsOwnProcess } from "./test/support/tier.ts";

const files = globSync(["test/**/*.test.ts", "examples/*/test/**/*.test.ts"], { cwd: import.meta.dirname });
const projects = Object.groupBy(files.filter(isInCurrentTier), projectOf);
const { e2e = [], isolated = [], mocking = [], shared = [] } = projects;

/**
 * Node loads the package and its earlier releases itself, from its compile cache. Vitest's loader would transform a thousand
 * modules for each project, and turn each use of an import into a getter call. Node 22 cannot parse the `using` in some of them.
 */
const canLoadSources = "DisposableStack" in globalThis && !("Deno" in globalThis || "Bun" in globalThis);
const nativeSources = canLoadSources && { server: { deps: { external: [sourcePattern()] } } };

class LongRunSequencer extends BaseSequencer {
  override async shard(specifications: TestSpecification[]): Promise<TestSpecification[]> {
    const { index, count } = this.ctx.config.shard!;
    const pathOf = ({ moduleId }: TestSpecification) => relative(import.meta.dirname, moduleId);
    const { files } = splitLongRun(specifications.map(pathOf), count)[index - 1]!;
    return specifications.filter((specification) => files.includes(pathOf(specification)));
  }
}

// biome-ignore lint/style/noDefaultExport: vitest reads its configuration from the default export
export default defineConfig({
  test: {
    globalSetup: ["test/support/global-setup.ts"],
    setupFiles: ["test/support/setup.ts"],
    pool: "forks",
    // A server remembers which modules Node loads, and that differs between the projects.
    sharedViteServer: false,
    // Loading the sources again for each file would take longer than most files' tests.
    isolate: false,
    // Many tests wait for leases and heartbeats, which would leave a core idle.
    maxWorkers: availableParallelism() + 1,
    // Timeouts only catch hangs. Speed is measured in bench/.
    testTimeout: 120_000,
    hookTimeout: 120_000,
    expect: { poll: { timeout: 30_000 } },
    ...(isLong && { sequence: { sequencer: LongRunSequencer } }),
    // Projects start in alphabetical order, so the slow end-to-end files do not finish last.
    projects: [
      {
        extends: true,
        // Long runs report hand-off latency, which is only meaningful on an otherwise idle machine.
        test: {
          name: "e2e",
          include: e2e,
          ...nativeSources,
          ...(isLong && { maxWorkers: 1, sequence: { groupOrder: 1 } }),
        },
      },
      { extends: true, test: { name: "isolated", include: isolated, isolate: true, ...nativeSources } },
      { extends: true, test: { name: "mocking", include: mocking, isolate: true } },
      { extends: true, test: { name: "shared", include: shared, ...nativeSources } },
    ],
  },
});

function projectOf(file: string): "e2e" | "isolated" | "mocking" | "shared" {
  if (mocksModules(file)) return "mocking";
  // Examples are applications, which keep state in their modules.
  if (needsOwnProcess(file) || file.startsWith("examples/")) return "isolated";
  return file.startsWith("test/e2e/") ? "e2e" : "shared";
}

function sourcePattern(): RegExp {
  const root = import.meta.dirname.replace(/[^\w/]/g, "\\$&");
  return new RegExp(`^${root}/(\\.agentmatic/releases/[^/]+/)?(src|adapters|dist)/`);
}
