import { expect, vi } from "vitest";
import { z } from "zod";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { describeSituations, type TestAgent } from "./ways.ts";

const inputSchema = z.object({});

describeSituations({
  "a crash repeats only the tool that was running": async (agent) => {
    const model = mockModel([[call("a", "look")], [call("b", "pay")], [say("Done.")]]);
    const look = vi.fn(async () => "seen");
    const pay = vi.fn(async () => "paid").mockImplementationOnce(async () => `${agent.crash()}`);
    await agent.deploy({ model, tools: { look: { inputSchema, execute: look }, pay: { inputSchema, execute: pay } } });
    expect(await agent.ask()).toBe("Done.");
    expect([model.requests.length, look.mock.calls.length, pay.mock.calls.length]).toEqual([3, 1, 2]);
  },

  "an approved tool runs once": async (agent) => {
    const execute = vi.fn(async () => "paid");
    const model = mockModel([[call("a", "pay")], [say("Done.")]]);
    await agent.deploy({ model, tools: { pay: { inputSchema, execute, needsApproval: true } } });
    await agent.ask();
    expect(execute).not.toHaveBeenCalled();
    expect(await agent.approve()).toBe("Done.");
    expect(execute).toHaveBeenCalledOnce();
  },

  ...Object.fromEntries(
    [false, true].map((streams) => [
      `the model learns that an approved tool has been removed, and the others run (streams: ${streams})`,
      async (agent: TestAgent) => {
        const model = mockModel([[call("a", "pay"), call("b", "cheque")], [say("Done.")]]);
        const pay = { inputSchema, execute: vi.fn(async () => "paid"), needsApproval: true };
        await agent.deploy({ model, tools: { pay, cheque: pay } });
        await agent.ask();
        await agent.deploy({ model, tools: { pay }, streams });
        expect(await agent.approve()).toBe("Done.");
        const { prompt, tools } = model.requests[1];
        const results = prompt.flatMap(({ role, content }: Wire) => (role === "tool" ? content : []));
        expect(Object.fromEntries(results.map(({ toolName, output }: Wire) => [toolName, output.type]))).toEqual({
          pay: "text",
          cheque: "error-text",
        });
        expect([tools.length, pay.execute.mock.calls.length]).toEqual([1, 1]);
      },
    ]),
  ),
});
