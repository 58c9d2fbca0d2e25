/** `node bench/app.ts`: how soon `createApp` resumes a run after a restart, and the CPU time of a chat turn. */
import { fork } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { convertToModelMessages, streamText, type UIMessage } from "ai";
import { createApp } from "../adapters/app/mod.ts";
import { Agent, MemorySaver, type Saver, workflow } from "../src/mod.ts";
import { chatHandler } from "../src/sdk/ai-sdk/mod.ts";
import { mockModel, say } from "../test/integration/ai-sdk/durable/mock-model.ts";
import { markdownTable, percentile } from "./e2e/harness/report.ts";

const [rounds, turnsPerRound, tokens] = [9, 10, 200];
const model = mockModel([[say("word ".repeat(tokens))]]);
const [role, storeUrl] = process.argv.slice(2);

if (role === "victim") await hangInStep(storeUrl!);
else {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-bench-"));
  const sqlite = (name: string) => `sqlite://${join(folder, name)}.db`;
  console.log("From start() until the unfinished step executes again, on SQLite.");
  console.log(
    markdownTable([
      { after: "SIGKILL", ms: await measureResume(sqlite("kill"), "SIGKILL"), "target, ms": 8_000 },
      { after: "close()", ms: await measureResume(sqlite("close"), "SIGTERM"), "target, ms": 1_000 },
    ]),
  );
  console.log(`A useChat turn of ${tokens} tokens, through chatHandler and through plain streamText. Target: 1.1.`);
  console.log(
    markdownTable([await compareTurns("memory", new MemorySaver()), await compareTurns("SQLite", sqlite("chat"))]),
  );
  rmSync(folder, { recursive: true });
}

async function hangInStep(store: string): Promise<void> {
  const job = workflow("job", () => new Promise(() => process.send!("began")));
  const app = createApp({ graphs: { job }, store });
  process.once("SIGTERM", () => void app.close({ drainMs: 0 }).then(() => process.exit()));
  await app.start();
  await app.runs.submit({ graph: "job", input: 1 });
}

async function measureResume(store: string, signal: NodeJS.Signals): Promise<number> {
  const victim = fork(import.meta.filename, ["victim", store]);
  await once(victim, "message");
  victim.kill(signal);
  await once(victim, "exit");
  const resumed = Promise.withResolvers<number>();
  await using app = createApp({ graphs: { job: workflow("job", () => resumed.resolve(performance.now())) }, store });
  const startMs = performance.now();
  await app.start();
  return Math.round((await resumed.promise) - startMs);
}

async function compareTurns(label: string, store: Saver | string): Promise<Record<string, string>> {
  await using app = createApp({ graphs: { chat: Agent.builder("chat").llm(model).build() }, store });
  await app.start();
  const durable = chatHandler(app.graphs.chat, { authorize: () => true });
  const plain = async (request: Request) => {
    const { messages } = (await request.json()) as { messages: UIMessage[] };
    return streamText({ model, messages: await convertToModelMessages(messages) }).toUIMessageStreamResponse();
  };
  // The two alternate, and the first rounds only warm up.
  const samples: { plainMs: number; appMs: number }[] = [];
  for (let round = -3; round < rounds; round++) {
    const sample = { plainMs: await measureTurn(plain), appMs: await measureTurn(durable) };
    if (round >= 0) samples.push(sample);
  }
  const median = (of: (sample: (typeof samples)[number]) => number) => percentile(samples.map(of), 50).toFixed(2);
  return {
    store: label,
    "plain, CPU ms": median(({ plainMs }) => plainMs),
    "app, CPU ms": median(({ appMs }) => appMs),
    ratio: median(({ plainMs, appMs }) => appMs / plainMs),
  };
}

async function measureTurn(handle: (request: Request) => Promise<Response>): Promise<number> {
  const start = process.cpuUsage();
  for (let turn = 0; turn < turnsPerRound; turn++) {
    const id = crypto.randomUUID();
    const body = JSON.stringify({ id, messages: [{ id, role: "user", parts: [{ type: "text", text: "Hi" }] }] });
    const headers = { "content-type": "application/json" };
    const text = await (await handle(new Request("http://localhost/chat", { method: "POST", headers, body }))).text();
    if (text.match(/word/g)?.length !== tokens) throw new Error(`The answer is incomplete: ${text.slice(0, 200)}`);
  }
  const { user, system } = process.cpuUsage(start);
  model.requests.length = 0;
  return (user + system) / 1_000 / turnsPerRound;
}
