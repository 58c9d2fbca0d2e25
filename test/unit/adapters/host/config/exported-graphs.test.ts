// @vitest-loader It gets a second copy of the package from Node's loader.
import { createRequire } from "node:module";
import { expect, test } from "vitest";
import { createApp } from "../../../../../adapters/app/mod.ts";
import { collectPlans } from "../../../../../adapters/host/config/exported-graphs.ts";
import manifest from "../../../../../package.json" with { type: "json" };
import { MemorySaver, workflow } from "../../../../../src/mod.ts";
import { packageVersion } from "../../../../../src/util/package-version.ts";
import { errorWith } from "../../../../support/error-matchers.ts";

test("the version constant is that of package.json", () => {
  expect(packageVersion).toBe(manifest.version);
});

test.each([
  ["9.0.0", "9.0.0"],
  [undefined, "0.6 or earlier"],
])("refuses a graph whose plan has the package version %s", (version, named) => {
  const greet = workflow("greet", () => "Hello");
  Object.assign(greet.plan, { packageVersion: version });
  const text = `Graph "greet" was built with agentmatic ${named}, but this process runs ${packageVersion}`;
  expect(() => collectPlans({ greet })).toThrow(errorWith("FailedPrecondition", {}, text));
  expect(() => createApp({ graphs: { greet }, store: new MemorySaver() })).toThrow(text);
});

test("runs a graph of a second copy of the same release", async () => {
  // Node's own loader does not share modules with vitest's.
  const copy: { workflow: typeof workflow } = createRequire(import.meta.url)("../../../../../src/mod.ts");
  expect(copy.workflow).not.toBe(workflow);
  const greet = copy.workflow("greet", (name: string, ctx) => ctx.task("compose", () => `Hello, ${name}`));
  await using app = createApp({ graphs: { greet }, store: new MemorySaver() });
  await app.start();
  expect(await app.graphs.greet.invoke("Mia", { threadId: "t" })).toBe("Hello, Mia");
});
