// @isolate redirects the imports of LangChain's packages
// Repeats the tests of hosted graphs with LangGraph.js 1.0.0.
import { realpathSync } from "node:fs";
import { registerHooks } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, it } from "vitest";
import { root } from "../../support/imports.ts";
import { requirePackages } from "../../support/tools.ts";

const scopeIn = (modules: string) => pathToFileURL(join(realpathSync(modules), "@langchain")).href;
const [current, oldest] = [scopeIn(join(root, "node_modules")), scopeIn(requirePackages("langgraph-oldest"))];
registerHooks({
  resolve(specifier, context, next) {
    const resolved = next(specifier, context);
    return { ...resolved, url: resolved.url.replace(current, oldest) };
  },
});

it("runs on a release without RunControl", async () => {
  expect(Object.keys(await import("@langchain/langgraph"))).not.toContain("RunControl");
});

await import("./hosted/hosted-claims.test.ts");
await import("./hosted/hosted-graph-interrupts.test.ts");
await import("./hosted/hosted-graph-retries.test.ts");
await import("./hosted/hosted-residency.test.ts");
