/** The `input`, `signals` and `progress` schemas of a workflow. */
import { describe, expect, expectTypeOf, it } from "vitest";
import { z } from "zod";
import {
  Annotation,
  entrypoint,
  type NodeRunContext,
  raceWaits,
  START,
  StateGraph,
  type SubmittedRun,
  type Workflow,
  type WorkflowOptions,
  workflow,
} from "../../../../src/mod.ts";
import { connectGraph, createRunStore, type RunStore, runHandler } from "../../../../src/sdk/agent/remote/mod.ts";
import { sendSignal } from "../../../../src/storage/waits/messages/send-signal.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const order = workflow(
  {
    name: "order",
    input: z.object({ euros: z.number().transform((euros) => euros * 100) }),
    signals: { paid: z.string().transform((text) => `${text}!`), shipped: z.null() },
    progress: z.object({ done: z.number() }),
  },
  async ({ euros: cents }, ctx) => {
    ctx.progress({ done: 1, ...{ secret: "dropped" } });
    const paid = await ctx.waitForSignal("paid");
    return { cents, paid, shipped: await ctx.waitForSignal("shipped", { timeoutMs: 1_000 }) };
  },
);

it("ctx.invoke has the type of the graph's output", async () => {
  const builder = new StateGraph({ total: Annotation<number>() }).addNode("add", () => ({ total: 2 }));
  const sum = builder.addEdge(START, "add").compile();
  const caller = workflow("caller", async (_: number, ctx) => (await ctx.invoke(sum, {})).total);
  const total = await caller.invoke(0);
  expectTypeOf(total).toEqualTypeOf<number>();
  expect(total).toBe(2);
});

describe("a workflow's schemas", () => {
  it("leave it assignable to Workflow", () => {
    const general: Workflow<{ euros: number }, { cents: number; paid: string; shipped: null | undefined }> = order;
    expect(general.name).toBe("order");
  });

  it("refuse bad values at the sender, and transform good ones once", async () => {
    const { start, ports, openStore } = createDeployment();
    const { graphs, runs } = await start({ order });
    const path = errorWith("InvalidArgument", { path: "input.euros" });
    await expect(graphs.order.submit({ euros: "5" as never })).rejects.toEqual(path);
    await expect(runs.submit({ graph: "order", input: { euros: "5" } })).rejects.toEqual(path);
    expect((await runs.list()).runs).toEqual([]);
    await expect(ports.settle(graphs.order.invoke({} as never, { threadId: "t" }))).rejects.toEqual(path);
    const run = await graphs.order.submit({ euros: 5 });
    // @ts-expect-error The name is not declared.
    await expect(run.signal("payed", "card")).rejects.toEqual(invalidField("name"));
    // @ts-expect-error The payload has another type.
    await expect(run.signal("paid", 5)).rejects.toEqual(invalidField("payload"));
    await expect(graphs.order.signal(run.id, "toString")).rejects.toEqual(invalidField("name"));
    await expect(runs.signal({ threadId: run.id, name: "paid", payload: 5 })).rejects.toEqual(invalidField("payload"));
    await expect(runs.signal({ threadId: run.id, name: "payed" })).rejects.toEqual(invalidField("name"));
    // A process without the workflow's code has no schemas, so the wait discards this one.
    await sendSignal(openStore(), { threadId: run.id, name: "paid", payload: 5, options: {} }, ports);
    await run.signal("paid", "card");
    await run.signal("shipped");
    expect(await ports.settle(run.result())).toEqual({ cents: 500, paid: "card!", shipped: null });
    expect((await run.get()).progress).toEqual({ done: 1 });
  });

  it("check the runs API's signal for a run that has not started, and transform its values once", async () => {
    const { start, ports } = createDeployment();
    const { graphs, runs } = await start({ order });
    const { runId, threadId } = await runs.submit({ graph: "order", input: { euros: 5 }, delayMs: 60_000 });
    await expect(runs.signal({ threadId, name: "paid", payload: 5 })).rejects.toEqual(invalidField("payload"));
    await runs.signal({ threadId, name: "paid", payload: "card" });
    await runs.signal({ threadId, name: "shipped" });
    expect(await ports.settle(graphs.order.run(runId).result())).toEqual({ cents: 500, paid: "card!", shipped: null });
    expect(await runs.signal({ threadId: "no run yet", name: "any" })).toEqual({ duplicate: false });
  });

  it("parse the input of each round", async () => {
    const input = z.string().transform(Number).pipe(z.number().max(2));
    const count = (last: number) =>
      workflow({ name: "count", input }, (n, ctx) => (n === last ? n : ctx.continueAsNew(`${n + 1}`)));
    expect(await count(2).invoke("0")).toBe(2);
    await expect(count(9).invoke("0")).rejects.toThrow(/continueAsNew: input/);
  });

  it("apply in a race, and belong to the graph that waits", async () => {
    const inner = workflow({ name: "inner", signals: { go: z.coerce.string() } }, (_: null | 0, ctx) =>
      raceWaits(ctx, { go: { signal: "go" } }),
    );
    const outer = workflow({ name: "outer", signals: { go: z.number() } }, (_: 0, ctx) => inner.invoke(0, ctx));
    const { start, ports } = createDeployment();
    const run = await (await start({ outer })).graphs.outer.submit(0);
    await run.signal("go", 7);
    expect(await ports.settle(run.result())).toEqual({ name: "go", value: "7" });
  });

  it("fail a function that reports invalid progress, or awaits a signal that nobody may send", async () => {
    const wrong = workflow({ name: "wrong", signals: {}, progress: z.number() }, (what: string, ctx) =>
      what === "progress" ? ctx.progress("half" as never) : ctx.waitForSignal("other" as never),
    );
    await expect(wrong.invoke("progress")).rejects.toThrow(/progress: /);
    await expect(wrong.invoke("signal")).rejects.toThrow(/no signal "other"/);
  });

  it("must be schemas", () => {
    const define = (options: object) => () => workflow({ name: "w", ...options }, () => 1);
    expect(define({ signals: { paid: Number } })).toThrow(invalidField("signals.paid"));
    expect(define({ signals: ["paid"] })).toThrow(invalidField("signals"));
    expect(define({ progress: {} })).toThrow(invalidField("progress"));
  });

  it("keep the version, and leave no option ignored in silence", async () => {
    expect(order.plan.version).toBe(workflow("order", () => 1).plan.version);
    const positional = entrypoint({ name: "old", ...{ input: z.object({ id: z.string() }) } }, (input) => input);
    await expect(positional.invoke({ id: 5 as never })).rejects.toEqual(errorWith("InvalidArgument"));
    const unused = { input: ["id"], errorHandler: () => 1, ends: [], writes: [], defer: true, subgraphs: [] };
    for (const [option, value] of Object.entries(unused))
      expect(() => workflow({ name: "w", [option]: value }, () => 1)).toThrow(invalidField(option));
  });

  it("type the context, the handle, the URL client and the page's store", () => {
    type Output = { cents: number; paid: string; shipped: null | undefined };
    const page = { api: "/runs", id: "r" };
    const handle = {} as ReturnType<typeof order.run>;
    expectTypeOf(order.submit).parameter(0).toEqualTypeOf<{ euros: number }>();
    expectTypeOf(handle).toExtend<SubmittedRun<Output, { done: number }>>();
    expectTypeOf(createRunStore<typeof order>(page)).toEqualTypeOf<RunStore<Output, { done: number }>>();
    expectTypeOf(createRunStore<string>(page)).toEqualTypeOf<RunStore<string>>();
    expectTypeOf(createRunStore(page)).toEqualTypeOf<RunStore>();
    expectTypeOf(async () =>
      (await connectGraph<typeof order>("order", { url: "" })).run("r"),
    ).returns.resolves.toEqualTypeOf(handle);
    expectTypeOf(runHandler(order, { authorize: () => true })).toBeFunction();
    const helper = (ctx: NodeRunContext) => ctx.runId;
    const parent = workflow(
      {
        name: "parent",
        input: z.string(),
        signals: { go: z.null() },
        concurrency: { limit: 1, key: (id) => id.trim() },
      },
      (_id, ctx) => ctx.runChild(order, { euros: helper(ctx).length }),
    );
    expectTypeOf(parent.invoke).returns.resolves.toEqualTypeOf<Output>();
    // A program without schemas keeps its types.
    const plain = workflow({ name: "plain", concurrency: 1 }, (id: string, ctx) => ctx.waitForSignal<number>(id));
    expectTypeOf(plain).toEqualTypeOf<Workflow<string, number>>();
    expectTypeOf(workflow<string, number>({ name: "explicit" }, (id) => id.length)).toEqualTypeOf(plain);
    const inferred: Workflow<string, number> = workflow("inferred", (id) => id.length);
    const shared: WorkflowOptions = { name: "shared" };
    expectTypeOf(workflow(shared, (id: string) => id.length)).toExtend<typeof plain>();
    expectTypeOf(plain).toExtend<typeof inferred>();
    const onlyInput = workflow({ name: "input", input: z.string() }, (id, ctx) => ctx.waitForSignal<number>(id));
    expectTypeOf(onlyInput.invoke).returns.resolves.toBeNumber();
  });
});
