/** One stage of the example: `process.ts <number> ask|wait|answer`. Prints the result as JSON. */
import { setTimeout } from "node:timers/promises";
import { Command } from "agentmatic";
import { SqliteSaver } from "agentmatic/sqlite";
import { makeAgent } from "./agent.ts";
import { Journal } from "./journal.ts";
import { question, runId, type Setting, threadId } from "./setting.ts";

const [number, stage] = process.argv.slice(2);
const { modelUrl, store, journal, hangingCity } = JSON.parse(process.env.TRAVEL ?? "{}") as Setting;

const saver = new SqliteSaver({ path: store });
await saver.setup();
const agent = makeAgent({ modelUrl, saver, journal: new Journal(journal), process: Number(number), hangingCity });
const { text, __interrupt__: asks = [] } = await runStage();
await agent.graph.stopTimers();
await saver.close();
console.log(JSON.stringify({ text, asks: asks.map(({ value }) => value) }));

async function runStage(): Promise<{ text?: string; __interrupt__?: readonly { value: unknown }[] }> {
  // With the same run ID, a second process continues the run that the first one began.
  if (stage === "ask") return await agent.invoke(question, { threadId, runId });
  if (stage === "answer") return await agent.invoke(new Command({ resume: { approved: true } }), { threadId });
  // A server calls this at startup. It fires the deadlines that earlier processes stored.
  await agent.graph.startTimers();
  for (;;) {
    const interrupts = (await agent.graph.getState({ threadId }))?.tasks.flatMap((task) => task.interrupts) ?? [];
    if (interrupts.some(({ wait }) => !wait)) return { __interrupt__: interrupts };
    await setTimeout(100);
  }
}
