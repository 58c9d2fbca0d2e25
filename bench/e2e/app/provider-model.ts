/** The AI SDK's real OpenAI provider, connected to the model server. */
import process from "node:process";
import { createOpenAI } from "@ai-sdk/openai";

const baseURL = new URL(process.env.BENCH_MODEL_URL!).href;

export const providerModel = createOpenAI({ baseURL, apiKey: "none" }).chat("scripted");
