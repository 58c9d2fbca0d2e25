import { expect, vi } from "vitest";
import { z } from "zod";
import { invalidField } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { type AgentSpec, describeSituations, type TestAgent } from "./ways.ts";

const except = { turn: "the application keeps its history", durableCall: "the workflow keeps its history" };

/** The first tool call sends a steering message, and the second is cut off by a crash. Returns the prompts as JSON. */
async function steerAndCrash(agent: TestAgent, spec: Partial<AgentSpec>): Promise<string[]> {
  const [reached, stored] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const model = mockModel([[call("a", "look")], [call("b", "look")], [say("Done.")]]);
  const execute = vi
    .fn(async () => "seen")
    .mockImplementationOnce(async () => `${reached.resolve() ?? (await stored.promise)}`)
    .mockImplementationOnce(async () => `${agent.crash()}`);
  await agent.deploy({ model, tools: { look: { inputSchema: z.object({}), execute } }, ...spec });
  const first = agent.ask();
  await reached.promise;
  const second = agent.ask("Be careful.", { whenBusy: "steer" });
  const countRuns = async () => (await agent.saver.listRuns({ threadId: agent.threadId, limit: 9 })).length;
  await until(async () => (await countRuns()) === 2, { what: "the message" });
  stored.resolve();
  expect(await Promise.all([first, second])).toEqual(["Done.", "Done."]);
  expect(execute).toHaveBeenCalledTimes(3);
  return model.requests.map(({ prompt }: Wire) => JSON.stringify(prompt));
}

const countMessages = (prompt: string) => prompt.split("Be careful.").length - 1;

const deliversOnce = (spec: Partial<AgentSpec>) => ({
  except,
  check: async (agent: TestAgent) => expect((await steerAndCrash(agent, spec)).map(countMessages)).toEqual([0, 1, 1]),
});
const prepareStep = ({ messages }: Wire) => ({
  messages: [{ role: "user", content: "Summary" }, ...messages.slice(1)],
});

describeSituations({
  "a steering message is in every later prompt once, also after a crash": deliversOnce({}),
  "so it is in a stream": deliversOnce({ streams: true }),
  "so it is if prepareStep rewrites the prompt": deliversOnce({ settings: { prepareStep } }),

  "a steering message does not restart stepNumber": {
    except,
    async check(agent) {
      const numbers = new Set<number>();
      await steerAndCrash(agent, { settings: { prepareStep: ({ stepNumber }: Wire) => void numbers.add(stepNumber) } });
      expect([...numbers]).toEqual([0, 1, 2]);
    },
  },

  "steering is refused without a stored conversation": {
    except: { builder: "it stores one", durable: "it stores one" },
    async check(agent) {
      await agent.deploy({ model: mockModel([[say("Done.")]]) });
      await expect(agent.ask("Go.", { whenBusy: "steer" })).rejects.toEqual(invalidField("whenBusy"));
    },
  },
});
