/** The `runs` and `schedules` commands for an app: through its store, and through its handler on a web server. */
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { generateText } from "ai";
import { expect, onTestFinished, test } from "vitest";
import { type AppOptions, createApp } from "../../../../adapters/app/mod.ts";
import { toNodeHandler } from "../../../../adapters/node/mod.ts";
import { type SubmittedRun, workflow } from "../../../../src/mod.ts";
import { durableCall } from "../../../../src/sdk/ai-sdk/durable/durable-call.ts";
import { durableTurn, generateText as generateInTurn } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { bundled } from "../../../support/bundle.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { run } from "../../../support/process.ts";
import { until } from "../../../support/wait.ts";

const moduleUrl = (path: string) => JSON.stringify(new URL(`../../../../${path}`, import.meta.url));
const eu = { region: "eu-west-1", residency: "eu" };

function createProject(options: Omit<AppOptions, "graphs"> = {}) {
  const cwd = mkdtempSync(join(tmpdir(), "agentmatic-commands-"));
  onTestFinished(() => rmSync(cwd, { recursive: true, force: true }));
  const store = `sqlite:${join(cwd, "runs.db")}${options.region ? `?region=${options.region}` : ""}`;
  writeFileSync(
    join(cwd, "agentmatic.config.mjs"),
    `import { createApp } from ${moduleUrl("adapters/app/mod.ts")};
    import { workflow } from ${moduleUrl("src/mod.ts")};
    const invoice = workflow("invoice", () => console.log("the command executed a run"));
    export const app = createApp({ graphs: { invoice }, ...${JSON.stringify({ ...options, store })} });`,
  );
  const world = { isBroken: true, charges: 0, logs: [] as string[] };
  const check = (value: string) => {
    if (value === "unreadable") throw new Error("private-error");
    return value;
  };
  const read = () => (world.isBroken ? "unreadable" : "private-total");
  const invoice = workflow("invoice", async (_input: string, ctx) => {
    await ctx.task("charge", () => ++world.charges);
    const total = await ctx.task("extract", read);
    await ctx.task("notify", () => "sent");
    await ctx.task({ name: "book", retry: { maxAttempts: 2, initialInterval: 1 } }, () => check(total));
    return [ctx.interrupt("Pay it?"), await ctx.waitForSignal("paid"), total];
  });
  const ship = workflow("ship", async (_input: string, ctx) => {
    try {
      return await ctx.task("ship it", () => check(read()));
    } catch (error) {
      await ctx.task("mark failed", () => {});
      throw error;
    }
  });
  const seat = workflow({ name: "seat", cleanup: () => {} }, (_input: string, ctx) =>
    ctx.task("ticket", () => check(read())),
  );
  const model = scriptedModel(() => "text");
  const post = workflow("post", async (prompt: string, ctx) => {
    await durableCall(ctx, { id: "draft" }, (wrap) => generateText(wrap({ model, prompt })));
    await ctx.runChild(ship, prompt).catch(() => undefined);
    await ctx.submit(seat, prompt);
  });
  const edit = workflow({ name: "edit", key: () => "page", debounceMs: 1 }, (_input: string, ctx) =>
    ctx.task("index", () => check(read())),
  );
  const batch = workflow("batch", (input: string, ctx) => ctx.runChild(seat, input));
  const pay = workflow("pay", (_input: string, ctx) =>
    ctx.task({ name: "transfer", retry: { maxAttempts: 1 }, timeout: 5 }, () => new Promise(() => {})),
  );
  const price = { inputPerMillion: 1_000, outputPerMillion: 0 };
  const usage = { inputTokens: 1_000, outputTokens: 10 };
  const answer = durableTurn({ name: "answer", price }, async (prompt: string, ctx) => {
    await ctx.task("classify", () => ctx.recordUsage({ model: "small", usage }));
    const model = scriptedModel(["Hello."], { modelId: "large", usage });
    return (await generateInTurn({ model, prompt, onStepEnd() {} })).text;
  });
  const start = async () => {
    const logger = { log: (...line: unknown[]) => void world.logs.push(JSON.stringify(line)) };
    const app = createApp({
      graphs: { invoice, ship, seat, post, edit, batch, pay, answer },
      store,
      logger,
      takeoverMs: 600,
      ...options,
    });
    onTestFinished(() => app.close({ drainMs: 0 }));
    await app.start();
    return app;
  };
  const cli = (args: string, env: Record<string, string> = {}) =>
    run(process.execPath, [bundled("bin/agentmatic.ts"), ...args.split(" ")], { cwd, env });
  return { store, world, start, cli };
}

const reach = (handle: SubmittedRun, status: string, kind?: string) =>
  until(
    async () => {
      const snapshot = await handle.get();
      return snapshot.status === status && snapshot.interrupts[0]?.wait?.kind === kind;
    },
    { what: status },
  );

test("repairs a run from a task, answers it and signals it, while only the app executes it", async () => {
  const { store, world, start, cli } = createProject();
  const first = await start();
  await reach(await first.graphs.invoice.submit("in", { runId: "r" }), "failed");
  await first.close();
  expect(world.logs.join()).toMatch(/runs show RUN --app/);
  expect(world.logs.join()).not.toContain("private-error");

  const failed = (await cli(`runs show r --store ${store}`)).output;
  expect(failed).toMatch(/^Failed in the task "book"\n.*private-error\nCaused by .*\n +at .*commands-on-a-store/);
  expect(failed).toMatch(/^book +- +failed +2 .*\n +attempt 1 +failed .*private-error\n +attempt 2 +failed/m);
  const unconfirmed = await cli("runs retry r --from extract --app");
  expect(unconfirmed).toMatchObject({ code: 1, output: expect.stringMatching(/"extract", "notify".*--yes/s) });
  const retried = await cli("runs retry r --from extract --yes --app");
  expect(retried.output).toContain("r queued");
  expect(retried.output).not.toContain("executed");
  expect((await cli(`runs list --status queued --store ${store}`)).output).toMatch(/^r +queued/m);

  world.isBroken = false;
  const handle = (await start()).graphs.invoice.run("r");
  await reach(handle, "interrupted");
  const asking = (await cli("runs show r --app")).output;
  expect(asking).toMatch(
    /^Waiting for an answer\nasks .*"Pay it\?"\nanswer with: agentmatic runs resume r '<json>' --app/,
  );
  expect(asking).toMatch(/^extract +- +discarded/m);
  expect((await cli("runs show r --app")).output).not.toMatch(/drained|shutdown/);
  await cli(`runs resume r true --store ${store}`);
  await reach(handle, "interrupted", "signal");
  expect((await cli(`runs show r --store ${store}`)).output).toMatch(/^Waiting for the signal paid\n/);
  expect((await cli("runs search --waiting-for answer signal --app")).output).toMatch(/^r +interrupted/m);
  expect((await cli("runs search --waiting-for answer --app")).output).not.toMatch(/^r /m);
  await cli(`runs signal r paid 40 --run r --store ${store}`);
  expect(await handle.result()).toEqual([true, 40, "private-total"]);
  const late = await cli(`runs signal r paid 41 --run r --store ${store}`);
  expect(late).toMatchObject({ code: 1, output: expect.stringContaining("The run has ended") });
  const done = (await cli(`runs show r --store ${store}`)).output;
  expect(done).toMatch(/^Succeeded\noutput +\[true,40,"private-total"\]/);
  expect(done).toMatch(/received an answer .*\n.*received the signal paid .*40/);
  expect(world.charges).toBe(1);
}, 120_000);

test("a bulk repair discards finished work and follows a cleanup only with a flag", async () => {
  const { store, world, start, cli } = createProject();
  const app = await start();
  for (const name of ["ship", "seat", "invoice"] as const)
    await reach(await app.graphs[name].submit("in", { runId: name, metadata: { customer: 7 } }), "failed");
  world.isBroken = false;
  const runs = async (args: string) => (await cli(`runs ${args} --store ${store}`)).output;
  expect(await runs("restart --graph invoice")).toMatch(/"charge", "extract", "notify".*Add --yes/s);
  expect(await runs("restart invoice --yes")).toContain("1 restarted");
  await reach(app.graphs.invoice.run("invoice"), "interrupted");
  expect(await runs("retry --ended-since 1h")).toMatch(/needs-yes.*--after-cleanup.*0 retried, 2 skipped/s);
  expect(await runs("retry ship --dry-run")).toContain("agentmatic runs retry ship --from 'ship it' --store URL");
  expect(await runs("retry --metadata customer=7 --after-cleanup --yes")).toMatch(/"mark failed".*2 retried/s);
  expect(await runs("watch ship")).toContain('succeeded\n"private-total"');
  expect(await app.graphs.seat.run("seat").result()).toBe("private-total");
  expect(await runs("cancel --graph invoice --yes")).toContain("1 cancelled");
  expect(world.charges).toBe(2);
}, 120_000);

test("a repair points to the flags for children and unknown outcomes, and warns of a replaced run", async () => {
  const { start, cli } = createProject();
  const app = await start();
  for (const runId of ["old", "new"]) await reach(await app.graphs.edit.submit("in", { runId }), "failed");
  for (const name of ["batch", "pay"] as const)
    await reach(await app.graphs[name].submit("in", { runId: name }), "failed");
  await app.close();

  expect((await cli("runs retry --graph seat --app")).output).toMatch(/Add --children .* or --parents/);
  expect((await cli("runs retry --graph ship --app")).output).not.toContain("--children");
  expect((await cli("runs retry --graph seat --parents --after-cleanup --yes --app")).output).toMatch(
    /^batch .* retried$/m,
  );
  expect((await cli("runs retry --graph pay --app")).output).toMatch(/^pay .* skipped: outcome-unknown$/m);
  expect((await cli("runs retry --graph pay --repeat-unknown --app")).output).toMatch(/^pay .* retried$/m);
  expect((await cli("runs retry old --dry-run --app")).output).toContain("has replaced this run");
  expect((await cli("runs retry new --app")).output).not.toContain("replaced");
});

test("submits and awaits a run, and shows its children, submitted runs and model calls", async () => {
  const { start, cli } = createProject();
  await start();
  expect(await cli('runs submit post --run p --input "hi" --wait --app')).toMatchObject({ code: 0 });
  const { output } = await cli("runs show p --app");
  expect(output).toMatch(/^SUBMITTED +GRAPH +STATUS.*\n\w{32} +seat /m);
  expect(output).toMatch(/^\S+ +ship +failed .*private-error/m);
  expect(output).toMatch(/^model \S+ +ok /m);
  expect((await cli("threads fork p copy --app")).output).toContain("--server");
}, 120_000);

test("names a mistyped store, a file that is no database, and an invalid run ID", async () => {
  const { start, cli } = createProject();
  const { output } = await cli("store copy --from sqlite:typo.db --to sqlite:new.db");
  expect(output).toMatch(/no such file\. Check the store's URL/);
  const wrong = await cli("store copy --from sqlite:agentmatic.config.mjs --to sqlite:new.db");
  expect(wrong.output).toMatch(/not a database\s*$/);
  const [app, runId] = [await start(), "x".repeat(257)];
  await expect(app.graphs.ship.submit("in", { runId })).rejects.toEqual(invalidField("runId"));
  await expect(app.runs.submit({ graph: "ship", runId })).rejects.toEqual(invalidField("runId"));
}, 120_000);

test("cancels a waiting run, and manages schedules under the app's residency rule", async () => {
  const { world, start, cli } = createProject(eu);
  world.isBroken = false;
  const app = await start();
  const handle = await app.graphs.invoice.submit("in", { runId: "r" });
  await reach(handle, "interrupted");
  expect((await cli("runs search --app")).output).toMatch(/^r +interrupted/m);
  await cli("runs cancel r --app");
  await reach(handle, "cancelled");
  expect((await cli("schedules put later invoice --at 2999-01-01T00:00:00Z --app")).code).toBe(0);
  expect(await app.runs.schedules()).toMatchObject([{ run: { context: { residency: expect.anything() } } }]);
}, 120_000);

test("with --app, rejects a signal or a scheduled input that fails the workflow's schema", async () => {
  const cwd = mkdtempSync(join(tmpdir(), "agentmatic-commands-"));
  onTestFinished(() => rmSync(cwd, { recursive: true, force: true }));
  const config = join(cwd, "agentmatic.config.mjs");
  writeFileSync(
    config,
    `import { z } from ${JSON.stringify(import.meta.resolve("zod"))};
    import { createApp } from ${moduleUrl("adapters/app/mod.ts")};
    import { workflow } from ${moduleUrl("src/mod.ts")};
    const options = { name: "order", version: "1", input: z.string(), signals: { paid: z.object({ amount: z.number() }) } };
    const order = workflow(options, (_input, ctx) => ctx.waitForSignal("paid"));
    export const app = createApp({ graphs: { order }, store: ${JSON.stringify(`sqlite:${join(cwd, "runs.db")}`)} });`,
  );
  const { app } = await import(config);
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  const handle: SubmittedRun = await app.graphs.order.submit("in", { runId: "r" });
  await reach(handle, "interrupted", "signal");
  const cli = (args: string) =>
    run(process.execPath, [bundled("bin/agentmatic.ts"), ...args.split(" "), "--app"], { cwd });

  expect(await cli('runs signal r paid {"amount":"40"}')).toMatchObject({
    code: 2,
    output: expect.stringContaining("payload.amount"),
  });
  expect(await cli("schedules put later order --at 2999-01-01T00:00:00Z --input 7")).toMatchObject({
    code: 2,
    output: expect.stringContaining("expected string"),
  });
  expect((await cli('runs signal r paid {"amount":40}')).code).toBe(0);
  expect(await handle.result()).toEqual({ amount: 40 });
}, 120_000);

test("shows no content outside a run's regions, from the store or from a handler at a server's root", async () => {
  const { store, world, start, cli } = createProject({ ...eu, logErrors: true });
  const app = await start();
  await reach(await app.graphs.invoice.submit("private-input", { runId: "r" }), "failed");
  expect(world.logs.join()).not.toContain("private");
  const server = createServer(toNodeHandler(app.handler({ access: "open" }))).listen(0, "127.0.0.1");
  onTestFinished(() => void server.close());
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  expect((await cli(`runs show r --server ${url}`, { AGENTMATIC_REGION: "eu-central-1" })).output).toContain(
    "private-input",
  );
  const abroad = { AGENTMATIC_REGION: "us-east-1" };
  for (const source of [`--server ${url}`, "--app"]) {
    const { output } = await cli(`runs show r ${source}`, abroad);
    expect(output).toMatch(/^Failed\n.*residency/s);
    expect(output).not.toMatch(/private|book/);
  }
  // Without a region, the command is outside every rule.
  const refused = await cli(`runs retry r --from extract --dry-run --store ${store}`);
  expect(refused).toMatchObject({ code: 1, output: expect.stringContaining("no known region") });
}, 120_000);

test("logErrors logs the message and stack of a run without a residency rule", async () => {
  const { world, start } = createProject({ logErrors: true });
  await reach(await (await start()).graphs.invoice.submit("in"), "failed");
  const line = await until(() => world.logs.find((each) => each.includes("Run failed")), { what: "the log" });
  expect(JSON.parse(line)[2]).toMatchObject({
    errorMessage: expect.stringContaining("private-error"),
    stack: expect.stringContaining("commands-on-a-store"),
  });
});

test("runs stats counts and groups failures, except for a caller outside their region", async () => {
  const { start, cli } = createProject(eu);
  const app = await start();
  await reach(await app.graphs.ship.submit("in"), "failed");

  const { output } = await cli("runs stats --graph ship --since 1h --app", { AGENTMATIC_REGION: eu.region });

  expect(output).toMatch(/^ship +0 +1 +0/m);
  expect(output).toMatch(/^[0-9a-f]{16} +1 .* ship it +private-error/m);
  expect(output).toContain("agentmatic runs list --graph ship --ended-since 1h --error GROUP --app");
  const readIn = (readerRegion: string) => app.runs.getStats({ graph: "ship", readerRegion });
  expect(await readIn("eu-north-1")).toMatchObject({
    workflows: [{ counts: { failed: 1 } }],
    failures: [{ count: 1 }],
  });
  expect(await readIn("us-east-1")).toMatchObject({ workflows: [], failures: [] });
}, 60_000);

test("runs show and runs stats have tokens and cost by model, and a turn's own tasks are hidden", async () => {
  const { start, cli } = createProject();
  const app = await start();
  await app.runs.wait((await app.runs.submit({ runId: "hello", graph: "answer", input: "Hi" })).runId);

  const { output } = await cli("runs show hello --app");

  expect(output).toMatch(/^large +1 +1000 +10 +1.00\nsmall +1 +1000 +10 +-$/m);
  expect(output).toMatch(/^classify /m);
  expect(output).not.toMatch(/onStepEnd|generateText#/);
  expect((await cli("runs show hello --all --app")).output).toMatch(/^onStepEnd /m);
  expect((await cli("runs stats --app")).output).toMatch(/^answer +large +1 +1000 +10 +1.00$/m);
}, 60_000);
