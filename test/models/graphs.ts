/** The agent that the workers of chat-model.test.ts serve. */
import { appendFileSync } from "node:fs";
import { weatherAgent } from "./weather-agent.ts";

const { MODEL_URL = "", TOOL_LOG = "" } = process.env;

export const agent = weatherAgent(MODEL_URL, () => appendFileSync(TOOL_LOG, `${process.pid}\n`), 60).build();
