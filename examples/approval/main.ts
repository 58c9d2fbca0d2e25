// An agent survives a kill during a tool call, and escalates an unanswered approval. Each stage is a new process.
import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { SqliteSaver } from "agentmatic/sqlite";
import { byTurn, ModelServer } from "../../test/support/agents/model-server.ts";
import { Journal } from "./journal.ts";
import { report } from "./report.ts";
import { type Setting, threadId } from "./setting.ts";

/** The scripted model's response for each turn. */
const script = byTurn([
  {
    text: "Let me compare.",
    calls: [
      { id: "call-1", name: "search_flights", arguments: { city: "Oslo" } },
      { id: "call-2", name: "search_flights", arguments: { city: "Bergen" } },
    ],
  },
  { calls: [{ id: "call-3", name: "book_flight", arguments: { city: "Bergen", fare: 95 } }] },
  { calls: [{ id: "call-4", name: "escalate_booking", arguments: { city: "Bergen", fare: 95 } }] },
  { text: "Bergen is booked for 95." },
]);

const maxWaitMs = 60_000;

const folder = mkdtempSync(join(tmpdir(), "agentmatic-approval-"));
const server = await ModelServer.listen(script);
const setting = {
  modelUrl: server.url,
  store: `sqlite:${join(folder, "store.db")}`,
  journal: join(folder, "journal.jsonl"),
};
const journal = new Journal(setting.journal);
const children: ChildProcess[] = [];
try {
  console.log("Process 1 calls the model, then searches two flights in parallel. The Bergen search hangs.");
  const first = start({ process: 1, stage: "submit", hangingCity: "Bergen" });
  await waitForFirstResult();
  first.child.kill("SIGKILL");
  await first.ended;
  console.log("Killed process 1. The Oslo result is stored, and the Bergen search was unfinished.");

  console.log("Process 2 starts, and resumes the run without a request.");
  const second = JSON.parse(await start({ process: 2, stage: "recover" }).ended) as { asks: readonly unknown[] };
  console.log(`Process 2 pauses for approval: ${JSON.stringify(second.asks[0])}`);

  const third = JSON.parse(await start({ process: 3, stage: "escalate" }).ended) as { asks: readonly unknown[] };
  console.log(`The deadline passes without an answer, so process 3 escalates: ${JSON.stringify(third.asks[0])}`);

  const fourth = JSON.parse(await start({ process: 4, stage: "approve" }).ended) as { text: string };
  console.log(`Process 4 approves as the manager, and the agent replies: ${fourth.text}\n`);

  const asked = [...second.asks, ...third.asks];
  const { table, result, ok } = report(journal.read(), server.requests.length, asked, fourth.text);
  console.log(table);
  console.log(`RESULT ${JSON.stringify(result)}`);
  process.exitCode = ok ? 0 : 1;
} finally {
  for (const child of children) child.kill("SIGKILL");
  await server[Symbol.asyncDispose]();
  rmSync(folder, { recursive: true, force: true });
}

/** Starts one stage. `ended` resolves with its stdout, or rejects if it fails for any reason but SIGKILL. */
function start(stage: Omit<Setting, keyof typeof setting>): { child: ChildProcess; ended: Promise<string> } {
  const program = join(import.meta.dirname, "process.ts");
  const child = spawn(process.execPath, ["--disable-warning=ExperimentalWarning", program], {
    env: { ...process.env, TRAVEL: JSON.stringify({ ...setting, ...stage }) },
    stdio: ["ignore", "pipe", "inherit"],
  });
  children.push(child);
  let output = "";
  child.stdout!.setEncoding("utf8").on("data", (text: string) => {
    output += text;
  });
  const ended = new Promise<string>((resolve, reject) => {
    child.once("error", reject);
    child.once("close", (code, signal) => {
      if (code === 0 || signal === "SIGKILL") resolve(output);
      else reject(new Error(`Process ${stage.process} exited with ${code ?? signal}`));
    });
  });
  ended.catch(() => undefined);
  return { child, ended };
}

/** Waits until one tool call's result is stored and the other call has started. */
async function waitForFirstResult(): Promise<void> {
  const saver = SqliteSaver.fromUrl(setting.store);
  await saver.setup();
  try {
    for (const endMs = performance.now() + maxWaitMs; performance.now() < endMs; ) {
      const stored = await saver.get(threadId, "");
      // The engine's own records have IDs that start with two underscores.
      const isStored = stored?.writes.some(({ kind, taskId }) => kind === "done" && !taskId.startsWith("__"));
      if (isStored && journal.read().filter(({ event }) => event === "started").length === 2) return;
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
    throw new Error(`no tool call was stored within ${maxWaitMs} ms`);
  } finally {
    await saver.close();
  }
}
