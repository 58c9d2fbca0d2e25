/** A web backend with one chat route, which is a turn unless its argument is `plain`. Its tool and its answer each wait for a file. */
import { existsSync } from "node:fs";
import { serve } from "@hono/node-server";
import * as ai from "ai";
import { z } from "zod";
import { bootApp, createApp } from "../../../../adapters/app/mod.ts";
import * as turn from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { call, mockModel, say } from "../../../integration/ai-sdk/durable/mock-model.ts";
import { until } from "../../../support/wait.ts";

const isPlain = process.argv[2] === "plain";

async function waitAt(gate: string): Promise<never[]> {
  console.log(`waiting at ${gate}`);
  await until(() => existsSync(gate), { what: gate, timeoutMs: 200_000 });
  return [];
}

const model = mockModel((step, { prompt }) => {
  const size = JSON.stringify(prompt[0]).length;
  if (step === 0) return [say(`The list has ${size} characters.`), call("c1", "addToCart")];
  if (step === 1) return [say("May I pay?"), call("c2", "pay")];
  return [say("Paid "), () => waitAt("answer"), say(`for ${size} characters.`)];
});
const pay = async () => {
  await waitAt("payment");
  console.log("charged");
  return "paid";
};
const inputSchema = z.object({});
const tools = { addToCart: { inputSchema }, pay: { inputSchema, needsApproval: true, execute: pay } };

async function respond({ messages }: { messages: ai.UIMessage[] }): Promise<Response> {
  const { streamText } = isPlain ? ai : turn;
  const result = streamText({
    model,
    tools,
    messages: await ai.convertToModelMessages(messages),
    stopWhen: ai.isStepCount(5),
  });
  return result.toUIMessageStreamResponse({ originalMessages: messages, generateMessageId: ai.generateId });
}

const app = createApp({ graphs: { answer: turn.durableTurn({ name: "chat" }, respond) }, store: "sqlite:./shared.db" });
const handler = turn.turnHandler(app.graphs.answer, { authorize: () => ({ user: "ann" }) });

async function fetch(request: Request): Promise<Response> {
  if (request.method !== "POST") return await handler(request);
  const { id, messages } = (await request.json()) as { id: string; messages: ai.UIMessage[] };
  return await (isPlain ? respond({ messages }) : app.graphs.answer({ messages }, { user: "ann", threadId: id }));
}

if (!isPlain) await bootApp(app, { drainMs: 200 });
serve({ fetch, hostname: "127.0.0.1", port: 0 }, ({ port }) => console.log(`http://127.0.0.1:${port}`));
