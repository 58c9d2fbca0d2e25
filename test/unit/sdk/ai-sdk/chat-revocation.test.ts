import { expect, test } from "vitest";
import { z } from "zod";
import { Agent, MemorySaver, tool } from "../../../../src/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { api } from "./test-chat.ts";

test("with reauthorize, a sign-out ends the open stream, and the answer is still stored", async () => {
  const gate = Promise.withResolvers<string>();
  const agent = Agent.builder("support")
    .llm(scriptedModel([toolCall("look", {}), "Done."]))
    .tools([tool({ name: "look", description: "Looks.", input: z.object({}), execute: () => gate.promise })])
    .checkpoint(new MemorySaver())
    .build();
  let isSignedIn = true;
  const handle = chatHandler(agent, { authorize: () => isSignedIn, reauthorize: true });
  const body = JSON.stringify({
    id: "c1",
    messages: [{ id: "m1", role: "user", parts: [{ type: "text", text: "Hi" }] }],
  });
  const response = await handle(new Request(api, { method: "POST", body }));
  isSignedIn = false;
  await expect(response.text()).rejects.toMatchObject({ details: { reason: "credentials" } });

  isSignedIn = true;
  const resumed = await handle(new Request(`${api}/c1/stream`));
  gate.resolve("found");
  expect(await resumed.text()).toContain("Done.");
});
