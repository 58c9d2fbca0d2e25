/** The first execution gets what a replay gets: copies of results, arguments, input and answers. */
import { describe, expect, test, vi } from "vitest";
import type { App } from "../../../../adapters/app/mod.ts";
import { Annotation, Command, MemorySaver, START, StateGraph, type Workflow, workflow } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { dayMs, type Program, retryPolicy, TestThread } from "./test-thread.ts";

describe("the outcome is the same with and without a pause, if the body changes", () => {
  const cases: Record<string, [Program, unknown]> = {
    "the object that a task returned": [
      async (ctx) => {
        const cart = { items: ["tea"], at: new Date(5), tags: new Map([["a", [1]]]) };
        const quoted = await ctx.task("quote", () => cart);
        cart.items.push("cake");
        cart.at.setTime(6);
        cart.tags.get("a")!.push(2);
        return quoted;
      },
      { items: ["tea"], at: new Date(5), tags: new Map([["a", [1]]]) },
    ],
    "one of two references in a result": [
      async (ctx) => {
        const address = { city: "Rome" };
        const order = await ctx.task("load", () => ({ billing: address, shipping: address }));
        order.shipping.city = "Oslo";
        return order.billing.city;
      },
      "Rome",
    ],
    "the object that a subgraph returned": [
      async (ctx) => {
        const items = ["tea"];
        const listed = await ctx.invoke(
          workflow("list", () => items),
          "",
        );
        items.push("cake");
        return listed;
      },
      ["tea"],
    ],
    "an argument in its task, or an input in its subgraph": [
      async (ctx) => {
        const order = { items: ["tea"] };
        await ctx.task("add", (given) => given.items.push("cake"), order);
        await ctx.invoke(
          workflow("add", (given: typeof order) => given.items.push("jam")),
          order,
        );
        return order;
      },
      { items: ["tea"] },
    ],
    "an argument before its queued task starts": [
      (ctx) => {
        const page = { number: 0 };
        const read = () => ctx.task({ name: "read", id: ++page.number, concurrency: 1 }, ({ number }) => number, page);
        return Promise.all([read(), read(), read()]);
      },
      [1, 2, 3],
    ],
  };

  test.each(Object.entries(cases))("%s", async (_name, [program, expected]) => {
    expect(await new TestThread().run(program)).toEqual(expected);
    const paused: Program = async (ctx) => [await program(ctx), ctx.interrupt("go on?")][0];
    const thread = new TestThread();
    await thread.run(paused);
    expect(await thread.answer(paused)).toEqual(expected);
  });
});

test("a returned error has its stored form at once", async () => {
  class Declined extends Error {}
  const program: Program = async (ctx) => (await ctx.task("pay", () => new Declined("no"))) instanceof Declined;
  expect(await new TestThread().run(program)).toBe(false);
});

describe("each attempt gets", () => {
  const ports = virtualPorts();
  const config = { threadId: "t" };
  /** Takes an item, and fails the first time. */
  const takeFlakily = () => {
    let count = 0;
    return (list: readonly string[]) => {
      const first = (list as string[]).shift();
      if (count++ === 0) throw new Error("outage");
      return first!;
    };
  };

  test("a task's arguments", async () => {
    const program: Program = (ctx) => ctx.task({ name: "take", retryPolicy }, takeFlakily(), ["a", "b"]);
    expect(await new TestThread().run(program)).toBe("a");
  });

  test.each([true, false])("a workflow's input (stored: %s)", async (isStored) => {
    const store = isStored && { checkpointer: new MemorySaver() };
    const flow = workflow({ name: "flow", retryPolicy, ports, ...store }, takeFlakily());
    expect(await ports.settle(flow.invoke(["a", "b"], config))).toBe("a");
  });

  test("a workflow's previous value and answers", async () => {
    const [takePrevious, takeAnswer] = [takeFlakily(), takeFlakily()];
    const flow = workflow({ name: "flow", retryPolicy, ports, checkpointer: new MemorySaver() }, (_: string, ctx) =>
      ctx.previous ? [takeAnswer(ctx.interrupt("which?")), takePrevious(ctx.previous as string[])] : ["a", "b"],
    );
    await ports.settle(flow.invoke("", config));
    await ports.settle(flow.invoke("", config));
    expect(await ports.settle(flow.invoke(new Command({ resume: ["x", "y", "z"] }), config))).toEqual(["x", "a"]);
  });

  test("a node's state", async () => {
    const take = takeFlakily();
    const graph = new StateGraph({ list: Annotation<string[]>(), first: Annotation<string>() })
      .addNode("take", ({ list }) => ({ first: take(list) }), { retryPolicy })
      .addEdge(START, "take")
      .compile({ ports });
    expect(await ports.settle(graph.invoke({ list: ["a", "b"] }))).toEqual({ list: ["a", "b"], first: "a" });
  });
});

test("a cleanup handler gets the original input, and copies of its tasks' results", async () => {
  const seen: unknown[] = [];
  const flow = workflow(
    {
      name: "flow",
      async cleanup(input: string[], _info, ctx) {
        const listed = await ctx.task("list", () => input);
        input.pop();
        seen.push(listed);
      },
    },
    (input: string[]) => Promise.reject(new Error(input.pop())),
  );
  await expect(flow.invoke(["a", "b"])).rejects.toThrow();
  await expect((await inApp({ flow })).graphs.flow.invoke(["a", "b"], { threadId: "t" })).rejects.toThrow();
  expect(seen.join(" ")).toBe("a,b a,b");
});

test("submissions that share an object each store its value at their call", async () => {
  const ports = virtualPorts();
  const seen: number[] = [];
  const job = workflow("job", (input: { n: number }, ctx) => ctx.task("note", () => seen.push(input.n)));
  const input = { n: 0 };
  const twice = (submit: () => Promise<unknown>) => Promise.all([1, 2].map(() => ++input.n && submit()));
  const parent = workflow("parent", (_: string, ctx) => twice(() => ctx.submit(job, input)));
  const app = await inApp({ job, parent }, undefined, ports);
  await ports.settle(twice(() => app.graphs.job.submit(input)));
  await ports.settle(twice(() => app.runs.submit({ graph: "job", input })));
  await ports.settle(app.graphs.parent.invoke("", { threadId: "t" }));
  await ports.advance(1_000);
  expect(seen.sort()).toEqual([1, 2, 3, 4, 5, 6]);
});

describe("calls that share an object each use its value at their call", () => {
  const twice = <T>(call: (shared: { n: number }) => Promise<T>) => {
    const shared = { n: 0 };
    return Promise.all([1, 2].map(() => call(Object.assign(shared, { n: shared.n + 1 }))));
  };
  const expected = [{ n: 1 }, { n: 2 }];

  test("in a workflow without a store", async () => {
    const echo = workflow("echo", (input: { n: number }) => input);
    expect(await twice((shared) => echo.invoke(shared))).toEqual(expected);
  });

  test("in ctx.store.put", async () => {
    const flow = workflow("flow", async (_: string, ctx) => {
      await twice((shared) => ctx.store.put(["notes"], `${shared.n}`, shared));
      return await twice(async ({ n }) => (await ctx.store.get(["notes"], `${n}`))!.value);
    });
    expect(await (await inApp({ flow })).graphs.flow.invoke("", { threadId: "t" })).toEqual(expected);
  });

  test.each(["handle", "graph", "runs"] as const)("in the signal method of the %s", async (sender) => {
    const ports = virtualPorts();
    const flow = workflow("flow", async (_: string, ctx) => [
      await ctx.waitForSignal("n"),
      await ctx.waitForSignal("n"),
    ]);
    const app = await inApp({ flow }, undefined, ports);
    const run = await ports.settle(app.graphs.flow.submit("", { threadId: "t" }));
    const send: Record<typeof sender, (payload: { n: number }) => Promise<unknown>> = {
      handle: (payload) => run.signal("n", payload),
      graph: (payload) => app.graphs.flow.signal("t", "n", payload),
      runs: (payload) => app.runs.signal({ threadId: "t", name: "n", payload }),
    };
    await ports.settle(twice(send[sender]));
    expect(await ports.settle(run.result())).toEqual(expect.arrayContaining(expected));
  });
});

describe.each(["graphs", "runs"])("a node that submits through app.%s and then pauses", (api) => {
  async function submitInNode(listInputs: () => readonly string[], threadIds = ["t"]) {
    const ports = virtualPorts();
    const send = vi.fn((_to: string) => undefined);
    const mail = workflow("mail", (to: string, ctx) => ctx.task("send", send, to));
    const graph = new StateGraph({ ok: Annotation<boolean>() })
      .addNode("notify", async (_, ctx): Promise<{ ok: boolean }> => {
        const submit = (input: string): Promise<unknown> =>
          api === "graphs"
            ? app.graphs.mail.submit(input, { delayMs: 10 })
            : app.runs.submit({ graph: "mail", input, delayMs: 10 });
        await Promise.all(listInputs().map(submit));
        await ctx.sleep(dayMs);
        return { ok: ctx.interrupt("go on?") };
      })
      .addEdge(START, "notify")
      .compile({ name: "graph" });
    const app = await inApp({ graph, mail }, undefined, ports);
    for (const threadId of threadIds) {
      await ports.settle(app.graphs.graph.invoke({}, { threadId, onWait: "return" }));
      await ports.advance(dayMs + 60_000);
      await ports.settle(app.graphs.graph.invoke(new Command({ resume: true }), { threadId }));
    }
    await ports.advance(60_000);
    return send.mock.calls.flat().sort();
  }

  test("submits each run once", async () => {
    expect(await submitInNode(() => ["ada", "ada", "bob"], ["t"])).toEqual(["ada", "ada", "bob"]);
  });

  test("submits again in its next run", async () => {
    expect(await submitInNode(() => ["ada"], ["t", "t"])).toEqual(["ada", "ada"]);
  });

  test("loses no submission whose input has changed", async () => {
    const inputs = ["ada", "bob", "ada"];
    expect(await submitInNode(() => inputs.splice(0, 1))).toEqual(["ada", "bob"]);
  });

  /** Executes the node twice, for the tenant "acme". */
  async function submitTwice<Output>(
    job: Workflow<string, Output>,
    submit: (app: App<{ job: typeof job }>) => unknown,
  ) {
    const ports = virtualPorts();
    const graph = new StateGraph({ ok: Annotation<boolean>() })
      .addNode("notify", async (_, ctx): Promise<void> => {
        await submit(app);
        await ctx.sleep(dayMs);
      })
      .addEdge(START, "notify")
      .compile({ name: "graph" });
    const app = await inApp({ graph, job }, undefined, ports);
    await ports.settle(app.graphs.graph.invoke({}, { threadId: "t", tenant: "acme", onWait: "return" }));
    await ports.advance(dayMs + 60_000);
    return (await ports.settle(app.runs.searchRuns({ graph: job.name }))).runs;
  }

  test("gives its run the tenant's prefix", async () => {
    const threadId = "acme/mail";
    const runs = await submitTwice(
      workflow("prefixed", (_: string) => 1),
      (app) =>
        api === "graphs"
          ? app.graphs.job.submit("", { threadId })
          : app.runs.submit({ graph: "prefixed", input: "", threadId }),
    );
    expect(runs.map(({ runId }) => runId)).toEqual([expect.stringMatching(/^acme\//)]);
  });

  test.each([[["a", "a"]], [["a", "b"]]])("sends each distinct signal of %j once", async (payloads) => {
    const [unsent, taken] = [[...payloads], [] as unknown[]];
    const job = workflow({ name: "signalled", key: (key: string) => key }, async (_: string, ctx) => {
      for (;;) {
        const payload = await ctx.waitForSignal("note");
        await ctx.task("take", () => void taken.push(payload));
      }
    });
    await submitTwice(job, (app) => {
      const signal = ["note", unsent.shift()!] as const;
      return api === "graphs"
        ? app.graphs.job.submit("k", { signal })
        : app.runs.submit({ graph: "signalled", input: "k", signal });
    });
    expect(taken).toEqual([...new Set(payloads)]);
  });
});
