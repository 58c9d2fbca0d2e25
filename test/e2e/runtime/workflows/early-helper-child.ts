/** Starts async helpers and awaits them later, so that a pause or cancellation first reaches a promise without a handler. */
import process from "node:process";
import { setImmediate } from "node:timers/promises";
import { createApp } from "../../../../adapters/app/mod.ts";
import { handleUncaughtErrors } from "../../../../adapters/host/liveness/uncaught-errors.ts";
import { Command, entrypoint, MemorySaver, type NodeRunContext } from "../../../../src/mod.ts";
import { silentLogger } from "../../../../src/ports.ts";

const scenario = process.argv[2];
if (scenario === "worker") {
  const log = () => process.exit(2);
  handleUncaughtErrors({ logger: { log }, region: "", fail: log, exit: process.exit });
}

// As many servers do.
if (scenario === "strict application") process.on("unhandledRejection", () => process.exit(3));
const ownListeners = process.listenerCount("unhandledRejection");

const config = { threadId: "t" };
const compile = (run: (ctx: NodeRunContext) => unknown, isStored = true) =>
  entrypoint({ name: "main", ...(isStored && { checkpointer: new MemorySaver() }) }, (_: number, ctx) => run(ctx));
const ask = entrypoint("ask", (_: number, ctx) => ctx.interrupt("Approve?"));
const resume = new Command({ resume: "yes" });

await compile(async (ctx) => [await ctx.task("load", () => 1), await ctx.task("save", () => 2)]).invoke(1, config);
console.log(`listeners after a run without a pause: ${process.listenerCount("unhandledRejection") - ownListeners}`);

const pauses: Record<string, (ctx: NodeRunContext) => unknown> = {
  question: (ctx) => ctx.interrupt("Approve?"),
  "question in a task": (ctx) => ctx.task("ask", () => ctx.interrupt("Approve?")),
  subgraph: (ctx) => ctx.invoke(ask, 0),
  child: (ctx) => ctx.runChild(ask, 0),
  sleep: (ctx) => ctx.sleep(1),
};
for (const [name, pause] of Object.entries(pauses)) {
  const main = compile(async (ctx) => {
    const helper = (async () => void (await pause(ctx)))();
    await ctx.task("quote", () => setImmediate().then(() => setImmediate()));
    if (name === "sleep") ctx.interrupt("Approve?");
    await helper;
    return "done";
  }, name !== "child");
  const app = name === "child" && createApp({ graphs: { main, ask }, store: new MemorySaver(), logger: silentLogger });
  if (app) await app.start();
  const graph = app ? app.graphs.main : main;
  await graph.invoke(1, config);
  console.log(`${name}: ${await graph.invoke(resume, config)}`);
  if (app) await app.close();
}

const double = entrypoint("double", (n: number) => n * 2);
const calls: Record<string, (ctx: NodeRunContext) => unknown> = {
  task: (ctx) => ctx.task("double", () => 2),
  subgraph: (ctx) => ctx.invoke(double, 1),
  child: (ctx) => ctx.runChild(double, 1),
};
for (const isStored of [true, false]) {
  for (const call of Object.values(calls)) {
    const [ended, rejected] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const graph = compile(async (ctx) => {
      const helper = ended.promise.then(() => call(ctx)).finally(rejected.resolve);
      await ctx.task("load", () => Promise.reject(new Error("No such user")));
      await helper;
    }, isStored);
    await graph.invoke(1, config).catch(ended.resolve);
    await rejected.promise;
    await setImmediate();
  }
}
const refused = compile(async (ctx) => {
  const helper = (async () => await ctx.runChild(double, 1))();
  await setImmediate();
  await helper;
});
console.log(await refused.invoke(1, config).catch(({ details }) => details.reason));
const duplicate = compile(async (ctx) => {
  const helper = (async () => await Promise.all([1, 2].map(() => ctx.task({ name: "pay", id: "1" }, () => 1))))();
  await setImmediate();
  await helper;
});
console.log(await duplicate.invoke(1, config).catch(({ details }) => details.reason));
console.log("survived the failures");
if (scenario === "bug") void Promise.reject(new Error("an unrelated bug"));
if (scenario === "bug in the last timer") setTimeout(() => void Promise.reject(new Error("an unrelated bug")), 1);
if (scenario === "refused run")
  void refused.invoke(1, { threadId: "other" }).finally(() => console.log("an unrelated bug"));
if (scenario === "failed run") {
  // A run that catches its own pause still pauses, so another run fails with it as the cause.
  let cause: unknown;
  await compile((ctx) => (async () => ctx.interrupt("Approve?"))().catch((pause) => (cause = pause))).invoke(1, config);
  void compile(() => Promise.reject(new Error("an unrelated bug", { cause }))).invoke(1, config);
}
