/** Retrying a workflow from a task, through the handle and the runs API of an app. */
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import {
  Annotation,
  MemorySaver,
  type RetryOptions,
  START,
  StateGraph,
  type SubmittedRun,
  type WorkflowContext,
  type WorkflowOptions,
  workflow,
} from "../../../../src/mod.ts";
import { errorWith, invalidField, mentioning } from "../../../support/error-matchers.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Attempt failed; retrying", "Run is waiting for a worker", "Run failed", "use positional replay");

/** A service that logs each request with its idempotency key, and a model that answers badly until it is fixed. */
class World {
  isBroken = true;
  readonly requests: { name: string; key: string }[] = [];
  readonly questions: unknown[] = [];

  send<T>(ctx: WorkflowContext, name: string | { name: string; id: string }, respond?: () => T): Promise<T> {
    return ctx.task(name, () => {
      this.requests.push({ name: typeof name === "string" ? name : name.name, key: ctx.idempotencyKey });
      return respond?.() as T;
    });
  }

  readonly model = () => (this.isBroken ? "bad" : "good");
  readonly outage = () => check(this.model());

  /** Returns the number of requests and of distinct keys. */
  count(name: string): [requests: number, keys: number] {
    const keys = this.requests.filter((request) => request.name === name).map(({ key }) => key);
    return [keys.length, new Set(keys).size];
  }
}

function check(value: unknown): unknown {
  if (value === "bad") throw new Error("invalid value");
  return value;
}

type Body = (ctx: WorkflowContext, world: World) => Promise<unknown>;

async function submit(body: Body, options: Partial<WorkflowOptions> = {}, others: object = {}) {
  const world = new World();
  const job = workflow({ name: "job", ...options }, (_input: object, ctx) => body(ctx, world));
  const app = createApp({ graphs: { job, ...others }, store: new MemorySaver() });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  const run = await app.graphs.job.submit({}, { runId: "r" });
  /** Answers every question with yes, and returns the last snapshot. */
  const settle = async () => {
    for await (const { interrupts } of run.watch())
      for (const { id, value } of interrupts.filter(({ wait }) => !wait)) {
        world.questions.push(value);
        await run.answer(id, true);
      }
    return await run.get();
  };
  /** Fixes the model, retries with a confirmation, and returns the output. */
  const repair = async (retry: RetryOptions) => {
    world.isBroken = false;
    await retryConfirmed(run, retry);
    const { output, error } = await settle();
    return error ?? output;
  };
  return { world, app, run, settle, repair };
}

async function fail(...args: Parameters<typeof submit>) {
  const submitted = await submit(...args);
  expect((await submitted.settle()).status).toBe("failed");
  return submitted;
}

async function retryConfirmed(run: SubmittedRun, options: RetryOptions): Promise<void> {
  await run.retry({ ...options, confirm: (await run.previewRetry(options)).confirm });
}

async function reach(run: SubmittedRun, status: string): Promise<void> {
  await until(async () => (await run.get()).status === status, { what: status });
}

const textOf = async (output: Promise<unknown>) => ((await output) as { text: string }).text;
const refusal = (reason: string, ...mentions: string[]) =>
  errorWith("FailedPrecondition", { reason: `retry-${reason}` }, ...mentions);
const from = { name: "extract" };

const invoice: Body = async (ctx, world) => {
  await world.send(ctx, "charge");
  const total = await world.send(ctx, "extract", world.model);
  return await world.send(ctx, "book", () => check(total));
};

const saga: Body = async (ctx, world) => {
  await world.send(ctx, "reserve");
  try {
    return await world.send(ctx, "ticket", world.outage);
  } catch (error) {
    await world.send(ctx, "release");
    throw error;
  }
};

const Text = Annotation.Root({ text: Annotation<string>() });

describe("the calls of a retried workflow", () => {
  it("keeps earlier tasks, gives the others new keys, and lists the old ones as discarded", async () => {
    const { world, app, run, settle } = await fail(invoice);
    expect(await run.previewRetry({ from })).toEqual({
      discarded: [
        { name: "extract", status: "finished", newKey: true },
        { name: "book", status: "failed", newKey: true },
      ],
      siblingCount: 0,
      cleanedUp: false,
      needsConfirm: false,
      confirm: expect.any(String),
    });
    world.isBroken = false;
    await run.retry({ from });
    expect((await settle()).output).toBe("good");
    expect(["charge", "extract", "book"].map((name) => world.count(name))).toEqual([
      [1, 1],
      [2, 2],
      [2, 2],
    ]);
    const { tasks } = await app.runs.listTasks({ runId: "r" });
    expect(tasks.map((task) => [task.name, task.discarded ?? task.from])).toEqual([
      ["charge", { name: "charge" }],
      ["extract", true],
      ["book", true],
      ["extract", from],
      ["book", { name: "book" }],
    ]);
  });

  it("keeps the key of a failed task, and flags what ran after it", async () => {
    const { world, run, repair } = await fail(saga);
    const retry = { from: { name: "ticket" } };
    expect((await run.previewRetry(retry)).discarded).toEqual([
      { name: "ticket", status: "failed", newKey: false },
      { name: "release", status: "finished", newKey: true, afterFailure: true },
    ]);
    await expect(run.retry(retry)).rejects.toEqual(refusal("needs-confirm"));
    expect(await repair(retry)).toBe("good");
    expect([world.count("reserve"), world.count("ticket")]).toEqual([
      [1, 1],
      [2, 1],
    ]);
  });

  it("runs an enclosing task again with its key, and replays its earlier calls", async () => {
    const { world, run, repair } = await fail(async (ctx, world) => {
      const read = (id: string) =>
        world.send(ctx, { name: "read", id }, async () => {
          await world.send(ctx, "fetch");
          return await world.send(ctx, "extract", id === "b" ? world.model : () => "good");
        });
      const values = [await read("a"), await read("b")];
      return await world.send(ctx, "book", () => values.map(check));
    });
    await expect(run.previewRetry({ from })).rejects.toEqual(refusal("ambiguous"));
    expect(await repair({ from: { ...from, within: { name: "read", id: "b" } } })).toEqual(["good", "good"]);
    expect(["read", "fetch", "extract"].map((name) => world.count(name))).toEqual([
      [3, 2],
      [2, 2],
      [3, 3],
    ]);
  });

  it.each([
    ["keep", 1],
    ["rerun", 9],
  ] as const)("makes the caller decide about other items: %s", async (siblings, repeatedCount) => {
    const { world, run, repair } = await fail(async (ctx, world) => {
      const prices: unknown[] = [];
      for (let item = 0; item < 10; item++) {
        prices.push(await world.send(ctx, { name: "price", id: `${item}` }, item === 1 ? world.model : () => "good"));
        await world.send(ctx, { name: "charge", id: `${item}` });
      }
      return await world.send(ctx, "total", () => prices.map(check).length);
    });
    const second = { name: "price", id: "1" };
    await expect(run.retry({ from: second })).rejects.toEqual(refusal("needs-siblings", "16"));
    const { confirm } = await run.previewRetry({ from: second, siblings: "keep" });
    await expect(run.retry({ from: second, siblings: "rerun", confirm })).rejects.toEqual(refusal("needs-confirm"));
    expect(await repair({ from: second, siblings })).toBe(10);
    expect(world.count("charge")).toEqual([10 + repeatedCount, 10 + repeatedCount]);
  });

  it("selects a repeated call by its index, also in a second retry", async () => {
    const { world, run, settle, repair } = await fail(async (ctx, world) => {
      await world.send(ctx, "extract");
      return check(await world.send(ctx, "extract", world.model));
    });
    await expect(run.retry({ from })).rejects.toEqual(refusal("ambiguous"));
    await run.retry({ from: { ...from, index: 1 } });
    await settle();
    expect(await repair({ from: { ...from, index: 1 } })).toBe("good");
    expect(world.count("extract")).toEqual([4, 4]);
  });

  it("asks later questions again without a warning, and keeps earlier answers", async () => {
    const warn = vi.spyOn(process, "emitWarning");
    const write = vi.spyOn(process.stderr, "write");
    onTestFinished(() => void vi.restoreAllMocks());
    const { world, repair } = await fail(async (ctx, world) => {
      ctx.interrupt("accept?");
      const text = await world.send(ctx, "extract", world.model);
      for (const who of ["legal?", "sales?", "boss?"]) ctx.interrupt(who);
      return check(text);
    });
    expect(await repair({ from })).toBe("good");
    expect(world.questions).toEqual(["accept?", "legal?", "sales?", "boss?", "legal?", "sales?", "boss?"]);
    expect(JSON.stringify([warn.mock.calls, write.mock.calls])).not.toContain("replay-answer-unused");
  });

  it("closes the question at which a cancelled run had paused", async () => {
    const { world, run, repair } = await submit(async (ctx, world) => {
      const text = await world.send(ctx, "extract", world.model);
      if (text === "good") ctx.interrupt("first?");
      await ctx.task("approve", () => ctx.interrupt(`send ${text}?`));
      return text;
    });
    await reach(run, "interrupted");
    await run.cancel();
    await reach(run, "cancelled");
    expect((await run.previewRetry({ from })).discarded).toContainEqual({
      name: "approve",
      status: "paused",
      newKey: true,
    });
    expect(await repair({ from })).toBe("good");
    expect(world.questions).toEqual(["first?", "send good?"]);
  });

  it("runs a task at once that was cancelled while it waited for its next attempt", async () => {
    const retry = { maxAttempts: 3, initialInterval: 3_600_000, maxInterval: 3_600_000, pause: true };
    const { run, repair } = await submit((ctx, world) => ctx.task({ name: "extract", retry }, world.outage));
    await reach(run, "interrupted");
    await run.cancel();
    await reach(run, "cancelled");
    expect(await repair({ from })).toBe("good");
  });

  it("retries the last round of a workflow, and lists only the calls that its code has made", async () => {
    let round = 0;
    const { world, run, repair } = await fail(
      async (ctx, world) => {
        const text = await world.send(ctx, "extract", round === 0 ? () => "good" : world.model);
        if (round++ === 0) return ctx.continueAsNew({});
        return ctx.patched("checks") ? check(text) : "unchecked";
      },
      { patches: ["checks"] },
    );
    expect(await run.previewRetry({ from })).toMatchObject({ discarded: [from], needsConfirm: false });
    expect(await repair({ from })).toBe("good");
    expect(world.count("extract")).toEqual([3, 3]);
  });

  it("waits again for a later sleep and for a signal that did not come", async () => {
    const { world, app, run } = await fail(async (ctx, world) => {
      await ctx.sleep(1);
      const text = await world.send(ctx, "extract", world.model);
      await ctx.sleep(1);
      await pauseBriefly(ctx);
      const paid = await ctx.waitForSignal("paid", { timeoutMs: world.isBroken ? 1 : 60_000 }).catch(() => "late");
      return [check(text), paid];
    });
    const { discarded } = await run.previewRetry({ from });
    expect(discarded.map(({ name }) => name).sort()).toEqual(["extract", "raceWaits", "sleep", "waitForSignal"]);
    world.isBroken = false;
    await retryConfirmed(run, { from });
    await until(async () => (await run.get()).interrupts[0]?.wait?.signal, { what: "the wait for the signal" });
    await run.signal("paid", 7);
    expect(await run.result()).toEqual(["good", 7]);
    const { waits = [] } = await app.runs.listTasks({ runId: "r", waits: true });
    expect(waits.filter(({ kind }) => kind === "signal").map((wait) => wait.discarded)).toEqual([true, undefined]);
  });

  it("gives a later subgraph and child the new input", async () => {
    const echo = new StateGraph(Text)
      .addNode("echo", (_state, ctx) => ctx.task("inner", () => ({})))
      .addEdge(START, "echo")
      .compile({ name: "echo" });
    const child = workflow("child", async (text: unknown) => text);
    const { app, repair } = await fail(
      async (ctx, world) => {
        const text = await world.send(ctx, "extract", world.model);
        const outputs = [await textOf(ctx.invoke(echo, { text })), await ctx.runChild(child, text)];
        return outputs.map(check);
      },
      {},
      { child },
    );
    expect(await repair({ from })).toEqual(["good", "good"]);
    const { tasks, discardedSubgraphs } = await app.runs.listTasks({ runId: "r" });
    expect(discardedSubgraphs).toEqual([tasks.find(({ name }) => name === "inner")!.ns]);
    expect(tasks.filter(({ name }) => name === "inner").map((task) => task.discarded)).toEqual([true, undefined]);
  });

  it.each(["subgraph", "child"])("does not continue a cancelled %s with its old input", async (kind) => {
    const started = Promise.withResolvers<void>();
    const hang = async (text: unknown, signal: AbortSignal) => {
      if (text !== "bad") return;
      started.resolve();
      await new Promise((resolve) => signal.addEventListener("abort", resolve));
    };
    const slow = new StateGraph(Text)
      .addNode("first", () => ({}))
      .addNode("slow", async ({ text }, ctx) => {
        await hang(text, ctx.signal);
        check(text);
        return {};
      })
      .addEdge(START, "first")
      .addEdge("first", "slow")
      .compile({ name: "slow" });
    const { run, repair } = await submit(
      async (ctx, world) => {
        const text = await world.send(ctx, "extract", world.model);
        return await textOf(kind === "child" ? ctx.runChild(slow, { text }) : ctx.invoke(slow, { text }));
      },
      {},
      { slow },
    );
    await started.promise;
    await run.cancel();
    await reach(run, "cancelled");
    expect(await repair({ from })).toBe("good");
  });

  it("starts from one of several subgraph calls, and keeps the answer before it", async () => {
    let answer = "bad";
    const model = new StateGraph(Text)
      .addNode("write", () => ({ text: answer }))
      .addEdge(START, "write")
      .compile({ name: "model" });
    const { world, repair } = await fail(async (ctx) => {
      const first = await textOf(ctx.invoke(model, {}, { id: "a" }));
      ctx.interrupt("go on?");
      return [first, check(await textOf(ctx.invoke(model, {}, { id: "b" })))];
    });
    answer = "good";
    expect(await repair({ from: { name: "model", id: "b" } })).toEqual(["bad", "good"]);
    expect(world.questions).toEqual(["go on?"]);
  });
});

describe("refusals", () => {
  it("does not discard a consumed signal, at any depth", async () => {
    const { run, settle } = await submit(async (ctx, world) => {
      const text = await world.send(ctx, "extract", world.model);
      await ctx.task("collect", () => ctx.waitForSignal("paid"));
      return check(text);
    });
    await run.signal("paid");
    await settle();
    await expect(run.previewRetry({ from })).rejects.toEqual(refusal("passes-signal", "paid"));
  });

  it("does not discard the start of a child", async () => {
    const child = workflow("child", async () => "done");
    const body: Body = async (ctx, world) => {
      const text = await world.send(ctx, "extract", world.model);
      await ctx.startChild(child, {});
      return check(text);
    };
    const { run } = await fail(body, {}, { child });
    await expect(run.retry({ from })).rejects.toEqual(refusal("passes-child", "startChild"));
  });

  it.each(["named", "positional"] as const)(
    "does not discard a %s subgraph that has started a child",
    async (replay) => {
      const child = workflow("child", async () => "done");
      const starter = new StateGraph(Text)
        .addNode("start", async (_state, ctx) => {
          await ctx.startChild(child, {}, { detached: true });
          return {};
        })
        .addEdge(START, "start")
        .compile({ name: "starter", ...(replay === "named" && { replay }) });
      const body: Body = async (ctx, world) => {
        await world.send(ctx, "charge");
        await ctx.task("notify", () => ctx.invoke(starter, {}));
        return check(await world.send(ctx, "extract", world.model));
      };
      const { app, run, repair } = await fail(body, {}, { child });
      for (const name of ["charge", "notify", "starter"])
        await expect(run.previewRetry({ from: { name } })).rejects.toEqual(refusal("passes-child", '"child"'));
      await expect(app.runs.retry("r", { from: { name: "charge" } })).rejects.toEqual(refusal("passes-child"));
      expect(await repair({ from })).toBe("good");
    },
  );

  it("asks for a confirmation after a cleanup", async () => {
    const { run, repair } = await fail(invoice, { cleanup: () => {} });
    expect(await run.previewRetry()).toMatchObject({ cleanedUp: true, discarded: [] });
    await expect(run.retry({ from })).rejects.toEqual(refusal("needs-confirm", "cleanup"));
    expect(await repair({ from })).toBe("good");
  });

  it("requires a flag for a plain retry after a cleanup", async () => {
    const { app, run } = await fail(invoice, { cleanup: () => {} });
    await expect(run.retry()).rejects.toEqual(refusal("cleaned-up", "afterCleanup"));
    await expect(app.runs.retry("r")).rejects.toEqual(refusal("cleaned-up", "afterCleanup"));
    await expect(run.retry({ from, afterCleanup: true })).rejects.toEqual(invalidField("afterCleanup"));
    await expect(app.runs.retry("r", { afterCleanup: true })).resolves.toMatchObject({ runId: "r" });
  });

  it("names what is wrong with a request", async () => {
    const graph = new StateGraph(Text)
      .addNode("work", (_state, ctx) => ctx.task("extract", () => void check("bad")))
      .addEdge(START, "work")
      .compile({ name: "graph", replay: "named" });
    const { app, run, repair } = await fail(invoice, {}, { graph });
    await expect(run.retry({ from: { name: "extrakt" } })).rejects.toEqual(refusal("not-found", "extract"));
    await expect(run.retry({ from: "extract" as never })).rejects.toEqual(invalidField("from"));
    await expect(run.retry({ form: from } as never)).rejects.toEqual(invalidField("form"));
    await expect(app.runs.retry("r", { siblings: "keep" })).rejects.toEqual(invalidField("from"));
    await expect(app.graphs.job.run("r", { asEndUser: true }).retry()).rejects.toEqual(errorWith("PermissionDenied"));
    await app.runs.wait((await app.runs.submit({ graph: "graph", runId: "g" })).runId);
    await expect(app.runs.retry("g", { from })).rejects.toEqual(refusal("not-a-workflow"));
    await repair({ from });
    await expect(run.retry({ from })).rejects.toEqual(refusal("not-failed"));
  });

  it("refuses a run whose thread has had newer input", async () => {
    const { app, run } = await fail(invoice);
    await app.runs.wait((await app.runs.submit({ graph: "job", threadId: "r" })).runId);
    await expect(run.retry({ from })).rejects.toEqual(refusal("thread-advanced"));
  });
});

describe("repeated requests", () => {
  it("returns the same run for the same confirmation, even after that has failed too", async () => {
    const { world, app, run, settle } = await fail(invoice);
    const options = { from, confirm: (await run.previewRetry({ from })).confirm };
    const [first, second] = await Promise.all([app.runs.retry("r", options), app.runs.retry("r", options)]);
    await settle();
    expect([second.runId, (await app.runs.retry("r", options)).runId]).toEqual([first.runId, first.runId]);
    await run.retry(options);
    expect(world.count("extract")).toEqual([2, 2]);
  });

  it("refuses a confirmation from before another retry, or for another task", async () => {
    const { run, settle } = await fail(invoice);
    const { confirm } = await run.previewRetry({ from });
    await expect(run.retry({ from: { name: "charge" }, confirm })).rejects.toEqual(refusal("needs-confirm"));
    await run.retry();
    await settle();
    await expect(run.retry({ from, confirm })).rejects.toEqual(refusal("needs-confirm"));
  });

  it("does not apply `from` again in a plain retry", async () => {
    const { world, app, run, settle } = await fail(invoice);
    await run.retry({ from });
    await settle();
    await app.runs.retry("r");
    await settle();
    expect([world.count("extract"), world.count("book")]).toEqual([
      [2, 2],
      [3, 2],
    ]);
  });
});

describe("a plain retry", () => {
  it("says that it can only replay a final failure", async () => {
    const { app, run, settle } = await fail(saga);
    expect((await run.previewRetry()).finalFailure).toEqual({ name: "ticket", from: { name: "ticket" } });
    expect((await app.runs.retry("r")).notice).toEqual(mentioning("ticket"));
    await settle();
    expect(await run.retry()).toEqual({ notice: mentioning("ticket") });
  });

  it("says nothing if a handled failure had the same error", async () => {
    const { run } = await fail(async (ctx, world) => {
      await world.send(ctx, "ship", world.outage).catch(() => undefined);
      return await world.send(ctx, "ship", world.outage);
    });
    expect((await run.previewRetry()).finalFailure).toBeUndefined();
    expect(await run.retry()).toEqual({});
  });
});
