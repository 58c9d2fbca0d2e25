// An agent survives a kill during a tool call, and escalates an unanswered approval. Each stage is a new process.
import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { SqliteSaver } from "agentmatic/sqlite";
import { byTurn, ModelServer } from "../../test/support/model-server.ts";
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
const setting: Setting = {
  modelUrl: server.url,
  store: join(folder, "store.db"),
  journal: join(folder, "journal.jsonl"),
};
const journal = new Journal(setting.journal);
const children: ChildProcess[] = [];
try {
  console.log("Process 1 calls the model, then searches two flights in parallel. The Bergen search hangs.");
  const first = start(1, "ask", { ...setting, hangingCity: "Bergen" });
  await waitForFirstResult();
  first.child.kill("SIGKILL");
  await first.ended;
  console.log("Killed process 1. The Oslo result is stored, and the Bergen search was unfinished.");

  console.log("Process 2 takes over when the lease of process 1 expires (10 s).");
  const second = JSON.parse(await start(2, "ask", setting).ended) as { asks: readonly unknown[] };
  console.log(`Process 2 pauses for approval: ${JSON.stringify(second.asks[0])}`);

  const third = JSON.parse(await start(3, "wait", setting).ended) as { asks: readonly unknown[] };
  console.log(`Nobody answers, so process 3 escalates at the deadline: ${JSON.stringify(third.asks[0])}`);

  const fourth = JSON.parse(await start(4, "answer", setting).ended) as { text: string };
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
function start(
  number: number,
  stage: "ask" | "wait" | "answer",
  stageSetting: Setting,
): { child: ChildProcess; ended: Promise<string> } {
  const program = join(import.meta.dirname, "process.ts");
  const child = spawn(process.execPath, ["--disable-warning=ExperimentalWarning", program, String(number), stage], {
    env: { ...process.env, TRAVEL: JSON.stringify(stageSetting) },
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
      else reject(new Error(`Process ${number} exited with ${code ?? signal}`));
    });
  });
  ended.catch(() => undefined);
  return { child, ended };
}

/** Waits until one tool call's result is stored and the other call has started. */
async function waitForFirstResult(): Promise<void> {
  const saver = new SqliteSaver({ path: setting.store });
  await saver.setup();
  try {
    for (const endMs = performance.now() + maxWaitMs; performance.now() < endMs; ) {
      const stored = await saver.get(threadId, "");
      const done = stored?.writes.filter(({ kind }) => kind === "done").length ?? 0;
      if (done === 1 && journal.read().filter(({ event }) => event === "started").length === 2) return;
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
    throw new Error(`no tool call was stored within ${maxWaitMs} ms`);
  } finally {
    await saver.close();
  }
}
