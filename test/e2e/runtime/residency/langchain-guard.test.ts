import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "rolldown";
import { expect, test } from "vitest";
import { run } from "../../../support/process.ts";
import { createProject } from "../../../support/project.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { sampled } from "../../../support/seed.ts";
import { requirePackages } from "../../../support/tools.ts";

const cases = runtimes().flatMap((runtime) =>
  ["queue", "used at start-up", "imported by a node"].map((scenario) => ({ name: runtime.name, runtime, scenario })),
);

// With LangChain's six retries, a refusal would take longer than this test may.
test.each(sampled(cases, 2))(
  "checks embeddings on $name: $scenario",
  async ({ runtime, scenario }) => {
    const packages = requirePackages("network-clients");
    const module = pathToFileURL(join(packages, "@langchain/openai/dist/index.js")).href;
    const { cmd, args } = runtime.command([join(import.meta.dirname, "langchain-guard-child.ts"), scenario, module]);
    const { output } = await run(cmd, args, { cwd: join(packages, ".."), timeoutMs: 55_000 });
    expect(output).toContain("all checks passed");
  },
  60_000,
);

test("refuses a run with a rule if LangChain's internals have changed, unless the guard checks its requests", async () => {
  const packages = requirePackages("network-clients");
  const folder = createProject({
    "main.mjs": `import { FakeChatModel } from "@langchain/core/utils/testing";
      import { configureOutbound, entrypoint } from ${JSON.stringify(join(import.meta.dirname, "../../../../src/mod.ts"))};
      const graph = entrypoint("chat", async () => (await new FakeChatModel({}).invoke("secret"), "called"));
      const call = (residency) => graph.invoke({}, { residency }).catch(({ code }) => code);
      configureOutbound({ guard: "off" });
      const results = [await call("eu"), await call(undefined)];
      configureOutbound({ guard: "enforce" });
      console.log(...results, await call("eu"));`,
  });
  const core = join(folder, "node_modules/@langchain/core");
  mkdirSync(core, { recursive: true });
  cpSync(join(packages, "@langchain/core"), core, {
    recursive: true,
    filter: (path) => !/\.(map|cjs|c?ts)$/.test(path),
  });
  for (const name of readdirSync(packages).filter((name) => name !== "@langchain"))
    symlinkSync(join(packages, name), join(folder, "node_modules", name));
  const replace = (file: string, pattern: string | RegExp, text: string) =>
    writeFileSync(join(core, file), readFileSync(join(core, file), "utf8").replace(pattern, text));
  replace("dist/singletons/async_local_storage/context.js", "lc:configure_hooks", "lc:renamed");
  replace("dist/messages/block_translators/index.js", /lc_block_translators_registry/g, "lc_renamed");
  replace("package.json", /"version": ".*"/, '"version": "1.99.0"');
  const { output } = await run(process.execPath, ["main.mjs"], {
    cwd: folder,
    env: { AGENTMATIC_REGION: "eu-west-1" },
  });
  expect(output).toContain("ResidencyViolation called called");
});

test.each(["langgraph-oldest", "network-clients"] as const)(
  "checks the LangChain of %s in a minified bundle",
  async (tools) => {
    const models = join(requirePackages(tools), "@langchain/core/dist/utils/testing/index.js");
    const folder = createProject({
      "main.mjs": `import { FakeChatModel } from ${JSON.stringify(models)};
      import { entrypoint } from ${JSON.stringify(join(import.meta.dirname, "../../../../src/mod.ts"))};
      if (process.argv[2] === "without-async-hooks") delete process.getBuiltinModule;
      const graph = entrypoint("chat", async (region) => {
        await new FakeChatModel({ metadata: { agentmatic_region: region } }).invoke("secret");
        return "called";
      });
      const call = (region, residency) => graph.invoke(region, { residency }).catch(({ code }) => code);
      Promise.all([call("us", "eu"), call("eu", "eu"), call("us")]).then((results) => console.log(...results));`,
    });
    const output = {
      dir: join(folder, "bundle"),
      entryFileNames: "main.mjs",
      chunkFileNames: "[hash].mjs",
      minify: true,
    };
    await build({ input: join(folder, "main.mjs"), platform: "node", output });
    const options = { cwd: output.dir, env: { AGENTMATIC_REGION: "eu-west-1", AGENTMATIC_OUTBOUND_GUARD: "off" } };
    const execute = async (...args: string[]) => (await run(process.execPath, ["main.mjs", ...args], options)).output;
    const printed = await execute();
    expect(printed).toContain("ResidencyViolation called called");
    expect(printed).toContain("AGENTMATIC_OUTBOUND_GUARD=enforce");
    expect(await execute("without-async-hooks")).toContain("ResidencyViolation ResidencyViolation called");
  },
);
