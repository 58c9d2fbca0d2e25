/** The route of `streamTextBaseline`, as a `durableTurn` in an app. */
import { convertToModelMessages, createUIMessageStreamResponse, stepCountIs, tool, type UIMessage } from "ai";
import { z } from "zod";
import type { Backend, Binding } from "./backend.ts";
import { bareBaseline } from "./baselines.ts";
import { importBuilt } from "./built-package.ts";
import { providerModel as model } from "./provider-model.ts";

const { durableTurn, streamText, toUIMessageStream } = await importBuilt("/ai-sdk/turn");

const inputSchema = z.object({ city: z.string() });
const tools = { weather: tool({ description: "Reports the weather", inputSchema, execute: () => "rain" }) };

export const answer = durableTurn({ name: "answer" }, async (input: { messages: UIMessage[] }) => {
  const messages = await convertToModelMessages(input.messages);
  const { stream } = streamText({ model, tools, messages, stopWhen: stepCountIs(5) });
  return createUIMessageStreamResponse({ stream: toUIMessageStream({ stream }) });
});

export async function turnBackend({ checkpointer, cluster }: Binding): Promise<Backend> {
  const { createApp } = await importBuilt("/app");
  const app = createApp({ graphs: { answer }, store: checkpointer, ...(cluster && { cluster }) });
  await app.start();
  return {
    ...bareBaseline,
    async fetch(request) {
      const { id, messages } = await request.json();
      return await app.graphs.answer({ messages }, { threadId: id });
    },
  };
}
