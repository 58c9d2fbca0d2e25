import { expect, test } from "vitest";
import { z } from "zod";
import { MemorySaver, tool } from "../../../../src/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { agentKinds, createAgentGraph } from "../../../support/agents/agent-kinds.ts";
import { api } from "./test-chat.ts";

test.each(agentKinds)(
  "with reauthorize, a sign-out ends the stream of a %s agent, which still answers",
  async (kind) => {
    const gate = Promise.withResolvers<string>();
    const agent = createAgentGraph(kind, {
      llm: scriptedModel([toolCall("look", {}), "Done."]),
      tools: [tool({ name: "look", description: "Looks.", input: z.object({}), execute: () => gate.promise })],
      checkpointer: new MemorySaver(),
    });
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
  },
);
