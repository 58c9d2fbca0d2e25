import { expect } from "vitest";
import { z } from "zod";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { describeSituations } from "./ways.ts";

const screenshotCount = 18;

describeSituations({
  "a call whose results together exceed the size limit of a value succeeds, and can be repeated": async (agent) => {
    let count = 0;
    const model = mockModel(() => {
      model.requests.length = 0;
      return [count < screenshotCount ? call(`c${count}`, "shoot") : say("Done.")];
    });
    const shoot = {
      inputSchema: z.object({}),
      execute: async () => Buffer.alloc(750_000, ++count).toString("base64"),
      toModelOutput: ({ output }: Wire) => ({
        type: "content",
        value: [{ type: "file", mediaType: "image/png", data: { type: "data", data: output } }],
      }),
    };
    await agent.deploy({ model, tools: { shoot } });
    expect(await agent.ask()).toBe("Done.");
    expect(await agent.waitForRun()).toMatchObject({ status: "succeeded" });
    expect(await agent.repeat()).toBe("Done.");
    expect(count).toBe(screenshotCount);
  },
});
