import { z } from "zod";
import { Agent, type AgentMessage, type AgentToolOptions, createReactAgent, tool } from "../../../src/mod.ts";
import { textOf } from "../../../src/sdk/agent/messages.ts";
import type { ReactAgentOptions } from "../../../src/sdk/agent/react-agent.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";

const usage = { inputTokens: 100, outputTokens: 10 };

/**
 * A lead who delegates the message "research TOPIC…", with one task per topic, and a researcher. The topic "paid" needs
 * approval, and "broken" fails. Searches wait for `finishSearches`.
 */
export function createResearchTeam() {
  const searches: { topic: string; threadId: string }[] = [];
  const [searchGate, replyGate] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const search = tool({
    name: "search",
    description: "Searches.",
    input: z.object({ topic: z.string() }),
    approval: ({ topic }) => topic === "paid",
    async execute({ topic }, { threadId }) {
      searches.push({ topic, threadId });
      await searchGate.promise;
      return `facts on ${topic}`;
    },
  });
  const research = scriptedModel(
    ({ prompt, turn }) => {
      const last = describe(prompt.at(-1) as AgentMessage);
      if (last === "facts on broken") throw new Error("The archive is closed.");
      return turn === 0 ? toolCall("search", { topic: last }) : last;
    },
    { usage },
  );
  const researcher = Agent.builder("researcher").llm(research).tools([search]).build();
  const leadModel = (toolName: string) =>
    scriptedModel(
      ({ prompt }) => {
        const last = describe(prompt.at(-1) as AgentMessage);
        const [verb, ...topics] = last.split(" ");
        if (verb === "research") return topics.map((task) => toolCall(toolName, { task }));
        if (verb === "Background") return `News: ${JSON.parse(last.split("\n")[1]!)}`;
        return verb === "Started" ? "On it." : `Re: ${last}`;
      },
      { usage },
    );
  const createLead = (delegation: AgentToolOptions, options: Partial<ReactAgentOptions> = {}) => {
    const graph = createReactAgent({
      name: "lead",
      llm: leadModel("researcher"),
      tools: [researcher.asTool(delegation)],
      system: async ({ messages }) => (textOf(messages.at(-1)) === "slow" ? replyGate.promise.then(() => "") : ""),
      ...options,
    });
    return new Agent(graph);
  };
  return {
    researcher,
    searches,
    leadModel,
    createLead,
    finishSearches: searchGate.resolve,
    finishSlowReply: replyGate.resolve,
  };
}

function describe(message: AgentMessage): string {
  const [part] = message.content;
  if (part?.type !== "tool-result") return textOf(message);
  return "value" in part.output ? String(part.output.value) : "denied";
}
