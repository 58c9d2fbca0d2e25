/** An ordinary LangChain project, with the real `ChatOpenAI`. `agentmatic serve` loads this module. */
import process from "node:process";
import type { BaseCheckpointSaver } from "@langchain/langgraph";
import { z } from "zod";
import { importTool } from "./built-package.ts";

const { ChatOpenAI } = await importTool("langchain", "@langchain/openai/dist/index.js");
const { createAgent, tool } = await importTool("langchain", "langchain/dist/index.js");
const create = process.env.BENCH_DEEP_AGENT
  ? (await importTool("langchain", "deepagents/dist/index.js")).createDeepAgent
  : createAgent;

const baseURL = new URL(process.env.BENCH_MODEL_URL!).href;
const model = new ChatOpenAI({ model: "scripted", apiKey: "none", configuration: { baseURL } });
// The default would download a tokenizer.
model.getNumTokens = async (text: unknown) => Math.ceil(String(text).length / 4);
const schema = z.object({ city: z.string() });
const weather = tool(() => "rain", { name: "weather", description: "Reports the weather", schema });

export function buildAgent(checkpointer?: BaseCheckpointSaver) {
  return create({ model, tools: [weather], checkpointer });
}

export const chat = buildAgent();
