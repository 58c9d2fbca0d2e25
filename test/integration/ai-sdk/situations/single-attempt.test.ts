import { expect, vi } from "vitest";
import { z } from "zod";
import { getConfig, task } from "../../../../src/mod.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { describeSituations, type TestAgent } from "./ways.ts";

const unknownOutcome = { status: "failed", error: { details: { reason: "outcome-unknown" } } };

async function deployMailer(agent: TestAgent, execute: Wire, policies: object = {}, streams = false): Promise<Wire> {
  const model = mockModel([[call("a", "mail")], [say("Done.")]]);
  const mail = { inputSchema: z.object({}), execute, retryPolicy: { maxAttempts: 1 }, ...policies };
  await agent.deploy({ model, tools: { mail }, streams });
  return model;
}

for (const streams of [false, true])
  describeSituations({
    [`a crash does not repeat a tool with one attempt, but an operator may (streams: ${streams})`]: async (agent) => {
      const send = vi.fn(async () => "sent").mockImplementationOnce(async () => `${agent.crash()}`);
      const model = await deployMailer(agent, send, {}, streams);
      await expect(agent.ask()).rejects.toThrow();
      expect(await agent.waitForRun()).toMatchObject(unknownOutcome);
      expect([send.mock.calls.length, model.requests.length]).toEqual([1, 1]);
      expect(await agent.retry()).toMatchObject({ status: "succeeded" });
      expect(send).toHaveBeenCalledTimes(2);
    },
  });

describeSituations({
  "a tool with one attempt that times out fails its run, so that the model cannot call it again": async (agent) => {
    const model = await deployMailer(agent, () => new Promise(() => undefined), { timeoutMs: 5 });
    await expect(agent.ask()).rejects.toThrow();
    expect(await agent.waitForRun()).toMatchObject(unknownOutcome);
    expect(model.requests).toHaveLength(1);
  },

  "the model gets the error of a tool with one attempt": async (agent) => {
    const model = await deployMailer(agent, () => Promise.reject(new Error("No such address")));
    expect(await agent.ask()).toBe("Done.");
    expect(JSON.stringify(model.requests[1])).toContain("No such address");
  },

  "a finished tool with one attempt keeps its result if another tool is cut off": async (agent) => {
    const sent = Promise.withResolvers<void>();
    const send = vi.fn(async () => "sent");
    const look = vi
      .fn(async () => "seen")
      .mockImplementationOnce(async () => `${await sent.promise.then(() => agent.crash())}`);
    const inputSchema = z.object({});
    await agent.deploy({
      model: mockModel([[call("a", "mail"), call("b", "look")], [say("Done.")]]),
      tools: {
        mail: { inputSchema, execute: send, retryPolicy: { maxAttempts: 1 } },
        look: { inputSchema, execute: look },
      },
    });
    const answer = agent.ask();
    await agent.untilStored("sent");
    sent.resolve();
    expect(await answer).toBe("Done.");
    expect([send.mock.calls.length, look.mock.calls.length]).toEqual([1, 2]);
  },

  "a pause does not use up a tool's one attempt": {
    except: { turn: "a turn cannot pause" },
    async check(agent) {
      const send = vi.fn(() => "sent");
      const model = await deployMailer(agent, async () => {
        await task("send", send)();
        await pauseBriefly(getConfig() as Wire);
        return "awake";
      });
      expect(await agent.ask()).toBe("Done.");
      expect(send).toHaveBeenCalledOnce();
      expect(JSON.stringify(model.requests[1])).toContain("awake");
    },
  },
});
