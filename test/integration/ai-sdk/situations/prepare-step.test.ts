import { expect, vi } from "vitest";
import { z } from "zod";
import { task } from "../../../../src/mod.ts";
import { generateText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { type AgentSpec, describeSituations, type TestAgent } from "./ways.ts";

const providerOptions = { mock: { apiKey: "secret-key" } };

interface Session {
  readonly compact: () => Promise<string>;
  /** What `prepareStep` returns beside the compacted messages. */
  readonly overrides: (model: Wire) => object;
  readonly crashesIn: "tool" | "model";
  readonly spec?: Partial<AgentSpec>;
}

/** Compacts before the second and the third of four requests, and crashes in the third step. Returns the requests. */
async function runSession(agent: TestAgent, { compact, overrides, crashesIn, spec }: Session): Promise<Wire[]> {
  const crash = vi.fn().mockImplementationOnce(() => agent.crash());
  let step = 0;
  const model = mockModel(() => {
    if (step === 2 && crashesIn === "model") crash();
    return [step < 3 ? call(`c${step}`, "read", { step }) : say("Done.")];
  });
  const execute = async (input: Wire) => void (input.step === 2 && crashesIn === "tool" && crash());
  const prepareStep = async ({ stepNumber }: Wire) => {
    step = stepNumber;
    if (stepNumber !== 1 && stepNumber !== 2) return {};
    return { messages: [{ role: "user", content: await compact() }], ...overrides(model) };
  };
  const tools = { read: { inputSchema: z.object({ step: z.number() }), execute } };
  await agent.deploy({ model, tools, settings: { prepareStep }, ...spec });
  expect(await agent.ask()).toBe("Done.");
  expect(crash).toHaveBeenCalled();
  return model.requests;
}

const withOptions = () => ({ providerOptions });
const withModel = (model: Wire) => ({ model: { ...model, modelId: "cheap" } });

const skipsFinished =
  (overrides: Session["overrides"], summary = "Summary", spec: Session["spec"] = {}) =>
  async (agent: TestAgent) => {
    const compact = vi.fn(async () => summary).mockResolvedValueOnce("Short");
    const requests = await runSession(agent, { compact, overrides, crashesIn: "tool", spec });
    expect([compact.mock.calls.length, requests.length]).toEqual([2, 4]);
  };

describeSituations({
  "a finished prepareStep with providerOptions does not run again": skipsFinished(withOptions),
  "nor does one of a stream": skipsFinished(withOptions, "Summary", { streams: true }),
  "nor does one with another model": skipsFinished(withModel),
  "nor does one with large messages": skipsFinished(() => ({}), "long ".repeat(50_000)),

  "a request that is repeated has its providerOptions, which are not stored, and no task runs again": async (agent) => {
    const summarize = vi.fn(() => `Summary ${summarize.mock.calls.length}`);
    const compact = task("compact", summarize);
    const requests = await runSession(agent, { compact, overrides: withOptions, crashesIn: "model" });
    expect(summarize).toHaveBeenCalledTimes(2);
    expect(requests[3]).toEqual(requests[2]);
    expect(requests[3].providerOptions).toEqual(providerOptions);
    expect(agent.hasStored("secret-key")).toBe(false);
  },

  "a prepareStep that must run again for its context repeats no task": {
    except: { builder: "its prepareStep returns no context" },
    async check(agent) {
      const summarize = vi.fn(() => "Summary");
      const overrides = () => ({ runtimeContext: { token: "secret-key" } });
      await runSession(agent, { compact: task("compact", summarize), overrides, crashesIn: "tool" });
      expect(summarize).toHaveBeenCalledTimes(2);
      expect(agent.hasStored("secret-key")).toBe(false);
    },
  },

  "a model call in prepareStep needs no task": {
    except: Object.fromEntries(["builder", "durable", "durableCall"].map((way) => [way, "the import is a turn's"])),
    async check(agent) {
      const model = mockModel([[say("Summary")]]);
      const compact = async () => (await generateText({ model, prompt: "Summarize." })).text;
      await runSession(agent, { compact, overrides: withOptions, crashesIn: "model" });
      expect(model.requests).toHaveLength(2);
    },
  },

  "a replay finds the price of another model": {
    except: { builder: "its prepareStep states the price itself" },
    async check(agent) {
      const price = vi.fn((_model: Wire) => ({ inputPerMillion: 1, outputPerMillion: 1 }));
      const options = { price };
      await runSession(agent, {
        compact: async () => "Summary",
        overrides: withModel,
        crashesIn: "tool",
        spec: { options },
      });
      expect(price.mock.calls.slice(3).map(([{ modelId }]) => modelId)).toEqual(["mock", "cheap", "cheap", "mock"]);
    },
  },
});
