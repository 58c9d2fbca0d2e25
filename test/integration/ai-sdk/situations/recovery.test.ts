import { expect, vi } from "vitest";
import { z } from "zod";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { describeSituations } from "./ways.ts";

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
});
