/** Runs the code of the recipe against a scripted server, and kills its process during an answer. */
import { readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { ModelServer, type Reply } from "../../support/agents/model-server.ts";
import { root } from "../../support/imports.ts";
import { run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { requirePackages } from "../../support/tools.ts";

const timeoutMs = 90_000;
const tokens = { input: 1_000, output: 100, cached: 400 };

const main = `import { setOpenAIAPI } from "@openai/agents";
import { createApp } from "agentmatic/app";
import { support } from "./support.js";

// The scripted server has only this API.
setOpenAIAPI("chat_completions");
const app = createApp({ graphs: { support }, store: "sqlite:runs.db", takeoverMs: 600 });
await app.start();
const options = { threadId: "ticket", runId: "ticket", streamMode: "custom", budget: { tokens: Number(process.env.BUDGET ?? 9_000) } };
for await (const event of await app.graphs.support.stream("Refund order 7.", options)) console.log(JSON.stringify(event));
const { run, output } = await app.runs.wait("ticket");
console.log("result", JSON.stringify({ output, usage: run.usage }));
await app.close();`;

it("an agent streams, hands off, survives a kill and reports its cost", { timeout: 300_000 }, async () => {
  const replies: Reply[] = [
    { calls: [{ id: "a", name: "transfer_to_Billing", arguments: {} }], tokens },
    { calls: [{ id: "b", name: "refund", arguments: { order: "7" } }], tokens },
    {
      text: "Your order has been refunded.",
      tokens,
      between: (index) => (index > 0 ? new Promise(() => {}) : undefined),
    },
    { text: "Order 7 is refunded.", tokens },
  ];
  await using server = await ModelServer.listen(replies);
  const cwd = createRecipeProject();
  const startApp = async () => {
    const app = await start(process.execPath, ["main.js"], {
      cwd,
      env: { OPENAI_BASE_URL: server.url, OPENAI_API_KEY: "test" },
    });
    onTestFinished(() => app[Symbol.asyncDispose]());
    return app;
  };

  const first = await startApp();
  await first.line(/"text":"Your/, { timeoutMs });
  await first.kill();
  const second = await startApp();
  await second.line(/^result/, { timeoutMs });

  expect(JSON.parse(/^result (.*)/m.exec(second.output)![1]!)).toEqual({
    output: { answer: "Order 7 is refunded.", agent: "Billing" },
    usage: [{ model: "gpt-5-mini", calls: 3, inputTokens: 3_000, outputTokens: 300, cost: expect.closeTo(0.00108, 8) }],
  });
  expect(readFileSync(join(cwd, "refunds.txt"), "utf8")).toBe("7\n");
  expect(server.requests).toHaveLength(4);
  expect(server.requests[3]!.body.messages).toEqual(server.requests[2]!.body.messages);
});

it("a budget stops the agent", { timeout: 300_000 }, async () => {
  await using server = await ModelServer.listen([
    { calls: [{ id: "a", name: "transfer_to_Billing", arguments: {} }], tokens },
  ]);
  const env = { OPENAI_BASE_URL: server.url, OPENAI_API_KEY: "test", BUDGET: "1000" };
  const { output } = await run(process.execPath, ["main.js"], { cwd: createRecipeProject(), env, timeoutMs });
  expect(output).toContain("code: 'BudgetExceeded'");
  expect(server.requests).toHaveLength(1);
});

function createRecipeProject(): string {
  const markdown = readFileSync(join(root, "docs/guides/openai-agents.md"), "utf8");
  const files = [...markdown.matchAll(/```js file=(\S+)\n(.*?)```/gs)].map(([, name, code]) => [name, code]);
  const source = (path: string) => `export * from ${JSON.stringify(join(root, path))};`;
  const folder = createProject({
    ...Object.fromEntries(files),
    "package.json": '{ "type": "module" }',
    "main.js": main,
    "payments.js": `import { appendFileSync } from "node:fs";
      export const payments = { refund: (order) => (appendFileSync("refunds.txt", order + "\\n"), "Refunded.") };`,
    "node_modules/agentmatic/package.json": '{ "type": "module", "exports": { ".": "./mod.js", "./app": "./app.js" } }',
    "node_modules/agentmatic/mod.js": source("src/mod.ts"),
    "node_modules/agentmatic/app.js": source("adapters/app/mod.ts"),
  });
  for (const name of ["zod", "@openai"])
    symlinkSync(join(requirePackages("libraries"), name), join(folder, "node_modules", name));
  return folder;
}
