/**
 * Runs a workflow whose task has one attempt, on a SQLite file. Usage: `one-attempt-child.ts <file> <options as JSON>`. The first
 * process submits the run and blocks in the task, so that the test can kill it there. The second only recovers, and retries a failure.
 */
import { createApp } from "../../../adapters/app/mod.ts";
import { AgentmaticError, type Durability, workflow } from "../../../src/mod.ts";
import { silentLogger } from "../../../src/ports.ts";

export interface OneAttemptOptions {
  readonly isFirst?: boolean;
  readonly durability?: Durability;
  readonly policyIn: "task" | "taskDefaults";
  readonly isInSubgraph?: boolean;
  readonly catches?: boolean;
}

const [path, json] = process.argv.slice(2);
const { isFirst, durability = "sync", policyIn, isInSubgraph, catches } = JSON.parse(json!) as OneAttemptOptions;
const print = (text: string) => process.stdout.write(`${text}\n`);
const reasonOf = (error: unknown) => String(AgentmaticError.from(error).details.reason);

function publish(): string {
  print("published");
  if (isFirst) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  return "url";
}

const once = { retryPolicy: { maxAttempts: 1 } };
const taskDefaults = policyIn === "taskDefaults" ? once : { retryPolicy: { maxAttempts: 5, retryOn: () => true } };
const send = workflow({ name: "send", taskDefaults }, async (_: number, ctx) => {
  await ctx.task("draft", () => void print("drafted"));
  const published = ctx.task({ name: "publish", ...(policyIn === "task" && once) }, publish);
  return await (catches ? published.catch(reasonOf) : published);
});
const outer = workflow("outer", (input: number, ctx) => ctx.invoke(send, input));
const app = createApp({
  graphs: { post: isInSubgraph ? outer : send },
  store: `sqlite:${path}`,
  logger: silentLogger,
  takeoverMs: 3_000,
});
await app.start();
if (isFirst) await app.graphs.post.submit(0, { runId: "r", durability });
const run = app.graphs.post.run("r");
const result = await run.result().catch(async (error: unknown) => {
  print(`failed ${reasonOf(error)}`);
  await run.retry();
  return await run.result();
});
print(`result ${result}`);
await app.close();
