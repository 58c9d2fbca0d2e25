/** An application for app.test.ts. It prints each effect as a line. With HANG, shipping never ends. */
import process, { env } from "node:process";
import { tool as sdkTool, ToolLoopAgent } from "ai";
import { z } from "zod";
import { createApp } from "../../../../adapters/app/mod.ts";
import { Agent, entrypoint, tool } from "../../../../src/mod.ts";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";

const charge = (id: string) => console.log(`${id} charged`);
async function ship(id: string): Promise<string> {
  console.log(`${id} shipping`);
  if (env.HANG) await new Promise(() => {});
  console.log(`${id} shipped`);
  return "ok";
}

const input = z.object({ id: z.string() });
const steps = Object.entries({ charge, ship });
const model = (id: string) => scriptedModel([toolCall("charge", { id }), toolCall("ship", { id }), "Done."]);
const tools = steps.map(([name, run]) => tool({ name, description: name, input, execute: ({ id }) => run(id) }));
const sdkTools = steps.map(([name, run]) => [
  name,
  sdkTool({ inputSchema: input, execute: async ({ id }) => await run(id) }),
]);
const job = entrypoint("job", async (id: string, context) => {
  await context.task("charge", () => charge(id));
  return await context.task("ship", () => ship(id));
});

export const app = createApp({
  graphs: {
    job,
    agent: Agent.builder("agent").llm(model("agent")).tools(tools).build(),
    sdk: durable(new ToolLoopAgent({ model: model("sdk"), tools: Object.fromEntries(sdkTools) }), { name: "sdk" }),
    parent: entrypoint("parent", (id: string, context) => context.runChild(job, id)),
    nap: entrypoint("nap", async (ms: number, context) => {
      await pauseBriefly(context, ms);
      console.log("nap woke");
    }),
    block: entrypoint("block", (ms: number) => {
      console.log("blocking");
      return Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
    }),
  },
  takeoverMs: 1_500,
  background: env.ROLE !== "script",
});

// A pause adds a listener for `unhandledRejection`, which early-helper.test.ts covers.
const countHandlers = () =>
  ["SIGTERM", "SIGINT", "uncaughtException"].map((name) => process.listenerCount(name)).join();
const handlersBefore = countHandlers();
const ids = (id: string) => ({ threadId: id, runId: id });

if (env.ROLE === "script") {
  await app.graphs.parent.invoke("child", ids("parent"));
  await app.graphs.nap.invoke(100, ids("nap"));
  if (env.BLOCK_MS) await app.graphs.block.invoke(Number(env.BLOCK_MS), ids("block"));
  console.log(`finished, ${countHandlers() === handlersBefore ? "no" : "new"} handlers`);
} else {
  await app.start();
  console.log("started");
}

if (env.ROLE === "busy") {
  await app.graphs.nap.invoke(Number(env.NAP_MS), { ...ids("nap"), onWait: "return" });
  await Promise.all([
    app.graphs.job.invoke("job", ids("job")),
    app.graphs.agent.invoke("Ship it.", ids("agent")),
    app.graphs.sdk.generate({ prompt: "Ship it.", ...ids("sdk") }),
    app.graphs.parent.invoke("child", ids("parent")),
  ]);
}
