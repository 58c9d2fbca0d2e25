import { setImmediate } from "node:timers/promises";
import { ToolLoopAgent } from "ai";
import { expect, vi } from "vitest";
import { z } from "zod";
import { Agent } from "../../../../src/mod.ts";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import * as turn from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { describeSituations, type TestAgent } from "./ways.ts";

type Ask = (topic: string, options?: object) => Promise<{ text: string }>;

const subAgents: Record<string, (model: Wire) => Ask> = {
  "the builder's": (model) => {
    const agent = Agent.builder("helper").llm(model).build();
    return (topic, options) => agent.invoke(topic, options);
  },
  durable: (model) => {
    const agent = durable(new ToolLoopAgent({ model }), { name: "helper" });
    return (prompt, options) => agent.generate({ prompt, ...options });
  },
};

/** The tool crashes once, after its sub-agents have answered. */
async function research(
  agent: TestAgent,
  create: (model: Wire) => Ask,
  askAll: (ask: Ask, isReplay: boolean) => Wire,
  options = {},
) {
  const helper = mockModel((_turn, { prompt }: Wire) => [say(`About ${prompt[0].content[0].text}`)]);
  const ask = create(helper);
  const crash = vi.fn().mockImplementationOnce(() => agent.crash());
  const execute = async () => {
    const results = await Promise.all(askAll(ask, crash.mock.calls.length > 0));
    crash();
    return results.map(({ text }: Wire) => text);
  };
  const model = mockModel([[call("a", "research")], [say("Done.")]]);
  await agent.deploy({ model, tools: { research: { inputSchema: z.object({}), execute } }, options });
  expect(await agent.ask()).toBe("Done.");
  expect(model.requests.at(-1).prompt.at(-1).content[0].output.value).toEqual(["About tea", "About rice"]);
  expect([helper.requests.length, crash.mock.calls.length]).toEqual([2, 2]);
}

/** The replay starts the sub-agents in the opposite order. */
const askAfterDelay = (ask: Ask, isReplay: boolean) =>
  ["tea", "rice"].map(async (id, index) => {
    await setImmediate();
    if (Boolean(index) !== isReplay) await setImmediate();
    return await ask(id, { id });
  });

for (const [kind, create] of Object.entries(subAgents).reverse())
  describeSituations({
    [`${kind} sub-agents that start together need no id`]: (agent) =>
      research(agent, create, (ask) => ["tea", "rice"].map((topic) => ask(topic))),
    [`${kind} sub-agents that start after a delay find their results by id`]: (agent) =>
      research(agent, create, askAfterDelay),
  });

describeSituations({
  "so do those of a turn's ToolLoopAgent": {
    except: Object.fromEntries(["builder", "durable", "durableCall"].map((way) => [way, "the import is a turn's"])),
    check(agent) {
      const create = (model: Wire): Ask => {
        const helper = new turn.ToolLoopAgent({ model });
        return (prompt) => helper.generate({ prompt, id: prompt });
      };
      return research(agent, create, askAfterDelay, { recordsInTools: true });
    },
  },
});
