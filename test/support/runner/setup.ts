// Runs before each test file.
import nodeModule from "node:module";
import { relative, sep } from "node:path";
import { configureGlobal } from "fast-check";
import { afterAll, aroundEach, expect, vi } from "vitest";
import { root } from "../imports.ts";
import { chooseSeed } from "../seed.ts";
import { requirePackages } from "../tools.ts";
import { filterWarnings } from "../warnings.ts";
import { restoreEnvironment } from "./environment.ts";
import { longRun } from "./long-run.ts";

// Tests use disposable stacks, which Node 22 does not have.
if (!("AsyncDisposableStack" in globalThis)) {
  const require = nodeModule.createRequire(import.meta.url);
  require("core-js/actual/disposable-stack");
  require("core-js/actual/async-disposable-stack");
}

const [topFolder, example] = relative(root, expect.getState().testPath ?? root).split(sep);
if (topFolder === "examples") requirePackages(`examples/${example}`);

// Test files share a process, so each file's stubs and changes to the environment are undone.
const variables = { ...process.env };
afterAll(() => {
  // Vitest kills its workers, so they would never save what they have compiled.
  nodeModule.flushCompileCache?.();
  vi.useRealTimers().restoreAllMocks().unstubAllGlobals().unstubAllEnvs();
  restoreEnvironment(variables);
  // Loading a graph module and serving a worker each change how the whole process behaves.
  for (const name of ["commandProcess", "startupRecovery", "process-location"])
    Reflect.deleteProperty(globalThis, Symbol.for(`agentmatic.${name}`));
});

filterWarnings();

// When the time budget interrupts a test, its cleanup may fail, because the test is only half done.
if (longRun?.minutes !== undefined)
  aroundEach(async (runTest, { task, signal }) => {
    await runTest();
    if (signal.reason?.name === "TestRunAbortError") Object.assign(task.result!, { state: "skip", errors: undefined });
  });

// fast-check prints the seed of a failing run. Set AGENTMATIC_TEST_SEED to replay it.
configureGlobal({ seed: chooseSeed() });
