/** A chat answers the questions of its child runs. */

import { expect, it } from "vitest";
import { z } from "zod";
import { createReactAgent, entrypoint, tool } from "../../../../src/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { inApp } from "../../../support/in-app.ts";
import { TestChat } from "./test-chat.ts";

it.each([false, true])(
  "shows why a child has rejected a reply, and takes another (reconnects: %s)",
  async (reconnects) => {
    const schema = z.string("must be a city");
    const child = entrypoint("city", (_: number, context) => context.interrupt("Where?", { schema }));
    const ask = tool({
      name: "ask",
      description: "Asks.",
      input: z.object({}),
      execute: (_, context) => context.runChild(child, 1),
    });
    const llm = scriptedModel([toolCall("ask"), "Done."]);
    const { agent } = (await inApp({ agent: createReactAgent({ name: "chat", llm, tools: [ask] }), child })).graphs;
    const chat = await TestChat.load(chatHandler(agent, { authorize: () => true, maxWaitMs: 60_000 }), { reconnects });
    const reply = (answer: unknown) => {
      const { id } = chat.lastMessage!.parts.findLast(({ type }) => type === "data-interrupt") as { id: string };
      return chat.sendMessage(undefined, { body: { resume: { [id]: answer } } });
    };
    await chat.sendMessage({ text: "Go" });
    await reply(7);
    expect(chat.error?.message).toContain("must be a city");
    await reply("Oslo");
    expect(chat.transcript[1]).toMatch(/^tool-ask: Oslo .* Done\.$/);
  },
);
