import { describe, expect, test } from "vitest";
import { Annotation, Command, END, isInterrupted, START, StateGraph, untracked } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { untilPause } from "../../../support/runs/until-pause.ts";
import { dayMs, type Program, refusedWith, retryPolicy, TestThread } from "./test-thread.ts";

describe("identity", () => {
  test("a repeated name is numbered, in a loop and in a plain map", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      const pay = (item: string, ms: number) => ctx.task("pay", () => thread.act(item, ms));
      return [
        await pay("a", 1),
        await pay("b", 1),
        ...(await Promise.all([pay("c", 9), pay("d", 1)])),
        ctx.interrupt("ok?"),
      ];
    };
    await thread.run(program);
    expect(await thread.answer(program)).toEqual(["a", "b", "c", "d", true]);
    expect(thread.effects).toEqual(["a", "b", "c", "d"]);
  });

  const repeats: [string, Program, string][] = [
    [
      "task",
      (ctx) => ctx.task("pay", () => new Promise((resolve) => ctx.ports.timers.after(9, () => resolve(1)))),
      'ctx.task({ name: "pay", id:',
    ],
    ["signal wait", (ctx) => ctx.waitForSignal("paid"), 'ctx.waitForSignal("paid", { id:'],
    ["child", (ctx) => ctx.runChild("order", 1), "ctx.runChild(…, { id:"],
  ];
  test.each(repeats)(
    "a %s that two branches await after plain I/O is refused with an example, even if caught",
    async (_, call, example) => {
      const thread = Object.assign(new TestThread(), { children: {} });
      const program: Program = async (ctx) => {
        await thread.delay(1);
        // The second call follows an await, and the first is still open.
        const turns = [Promise.resolve(), Promise.resolve().then().then()];
        return Promise.allSettled(turns.map(async (turn) => await turn.then(() => call(ctx))));
      };
      await expect(thread.run(program)).rejects.toEqual(refusedWith("replay-needs-id", example));
    },
  );

  test("a repeated id is refused, and no policy retries that", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      await thread.act("attempt");
      for (const _ of [1, 2]) await ctx.task({ name: "pay", id: "a" }, thread.act, "pay").catch(() => undefined);
    };
    await expect(thread.run(program, 1, { retryPolicy })).rejects.toEqual(refusedWith("replay-duplicate-id"));
    expect(thread.effects).toEqual(["attempt", "pay"]);
  });

  test("calls whose arguments show that they have swapped are refused", async () => {
    const thread = new TestThread();
    const over =
      (...items: string[]): Program =>
      async (ctx) => {
        for (const item of items) await ctx.task("pay", thread.act, item);
        return ctx.interrupt("ok?");
      };
    await thread.run(over("a", "b"));
    await expect(thread.answer(over("b", "a"))).rejects.toEqual(refusedWith("replay-calls-swapped"));
    expect(thread.effects).toEqual(["a", "b"]);
  });

  test("an equal question is asked again, whatever the order of its keys", async () => {
    const thread = new TestThread();
    const ask =
      (value: object): Program =>
      (ctx) => [ctx.interrupt(value), ctx.interrupt(value)];
    await thread.run(ask({ a: 1, b: 2 }));
    await thread.answer(ask({ b: 2, a: 1 }), "first");
    expect(await thread.answer(ask({ a: 1, b: 2 }), "second")).toEqual(["first", "second"]);
  });

  test("a changed question is asked again, even with an id", async () => {
    const thread = new TestThread();
    const ask =
      (amount: number): Program =>
      (ctx) =>
        ctx.interrupt({ amount }, { id: "pay" });
    await thread.run(ask(20));
    expect(await thread.answer(ask(9_000))).toMatchObject({ __interrupt__: [{ value: { amount: 9_000 } }] });
  });

  test("checkCrashes throws for a refused repeat behind an answer", async () => {
    const graph = new TestThread().graph((ctx) =>
      ctx.interrupt("ok?")
        ? Promise.all([1, 2].map((ms) => sleep(ctx.ports.timers, ms).then(() => ctx.task("pay", () => 1))))
        : "denied",
    );
    const check = (answer: boolean) => checkCrashes({ graph, input: 1, answers: [answer], ports: virtualPorts });
    await expect(check(true)).rejects.toEqual(refusedWith("replay-needs-id"));
    expect(await check(false)).toMatchObject({ values: "denied" });
  });
});

describe("outcomes", () => {
  test("a race keeps its winner, and a sleep can beat a running task", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      const slow = ctx.task("slow", () => thread.act("slow", 500));
      const first = await Promise.race([slow, ctx.task("fast", () => thread.act("fast"))]);
      const second = await Promise.race([slow, ctx.sleep(20).then(() => "timeout")]);
      return [first, second, ctx.interrupt("ok?")];
    };
    await thread.run(program);
    expect(await thread.answer(program)).toEqual(["fast", "timeout", true]);
    expect(thread.effects).toEqual(["slow", "fast"]);
  });

  test("a signal wait that has lost a race is withdrawn", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      await Promise.race([ctx.sleep(dayMs), ctx.waitForSignal("paid")]);
      return ctx.interrupt("ok?");
    };
    await thread.run(program);
    expect(await thread.answer(program)).toMatchObject({ __interrupt__: [{ value: "ok?" }] });
  });

  test("need no advance of a virtual clock", async () => {
    const thread = new TestThread();
    expect(await thread.graph((ctx) => ctx.task("load", () => 1)).invoke(1, thread.config)).toBe(1);
  });

  test("a replayed task is streamed as cached", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => [await ctx.task("load", () => 1), ctx.interrupt("ok?")];
    await thread.run(program);
    const events = thread.graph(program).stream(new Command({ resume: true }), thread.config);
    expect(await thread.ports.settle(collect(events))).toEqual([
      { load: 1, __metadata__: { cached: true } },
      { order: [1, true] },
    ]);
  });

  test("a subgraph's output is stored without its untracked channels, and it never restarts", async () => {
    const thread = new TestThread();
    const inner = new StateGraph({ text: Annotation<string>(), token: untracked<string>() })
      .addNode("search", async () => ({ text: await thread.act("search"), token: "secret" }))
      .addEdge(START, "search")
      .compile({ name: "research" });
    const program: Program = async (ctx) => {
      const output = await ctx.invoke(inner, {});
      await thread.actFlakily("check");
      return [output, ctx.interrupt("ok?")];
    };
    await thread.run(program, 1, { retryPolicy });
    expect(await thread.answer(program)).toEqual([{ text: "search" }, true]);
    expect(thread.effects.filter((effect) => effect === "search")).toHaveLength(1);
  });

  test("2,000 tasks finish, in a loop and at once", async () => {
    const numbers = Array.from({ length: 1_000 }, (_, index) => index);
    const graph = new TestThread().graph(
      async (ctx) => {
        let sum = 0;
        for (const number of numbers) sum += await ctx.task("add", () => number);
        return sum + (await Promise.all(numbers.map((number) => ctx.task("add", () => number)))).length;
      },
      { ports: undefined as never },
    );
    expect(await graph.invoke(1, { threadId: "t" })).toBe(500_500);
  });
});

describe("a pause", () => {
  const waits: [string, number, Program][] = [
    ["question", 2, (ctx) => ctx.interrupt("ok?")],
    ["sleep", 1, (ctx) => ctx.sleep(dayMs)],
    ["question in a task", 2, (ctx) => ctx.task("review", () => ctx.interrupt("ok?"))],
  ];
  test.each(waits)("at a %s starts no call, and finally runs %d times in all", async (_, count, wait) => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      try {
        await wait(ctx);
        return "paid";
      } catch {
        return await ctx.task("release", thread.act, "release").catch(() => "released");
      } finally {
        thread.effects.push("finally");
      }
    };
    expect(isInterrupted(await thread.run(program))).toBe(true);
    expect(await thread.answer(program)).toBe("paid");
    expect(thread.effects).toEqual(Array(count).fill("finally"));
  });

  test("stands if the function catches it and returns while a write is still being stored", async () => {
    const thread = new TestThread();
    const putWrites = thread.saver.putWrites.bind(thread.saver);
    thread.saver.putWrites = (requests) => thread.delay(50).then(() => putWrites(requests));
    const program: Program = async (ctx) => {
      await ctx.task("pay", thread.actFlakily, "pay").catch(() => undefined);
      return await (async () => ctx.interrupt("ok?"))().catch(() => thread.act("caught", 10));
    };
    expect(await thread.run(program)).toMatchObject({ __interrupt__: [{ value: "ok?" }] });
  });

  test("ends a loop that catches every error", async () => {
    const program: Program = async (ctx) => {
      for (;;) await ctx.sleep(dayMs).catch(() => undefined);
    };
    expect(isInterrupted(await new TestThread().run(program))).toBe(true);
  });

  test("closes a task that awaits its caller's wait", async () => {
    const thread = new TestThread();
    const program: Program = (ctx) => {
      const payment = ctx.waitForSignal("paid");
      return ctx.task("ship", () => payment.catch(() => "unpaid"));
    };
    await thread.run(program);
    expect(await thread.answer(program, "paid")).toBe("paid");
  });

  test("keeps a question open that the replay has not reached", async () => {
    const thread = new TestThread();
    const review: Program = (ctx) => ctx.task("review", () => ctx.interrupt("old?"));
    await thread.run(review);
    await thread.run((ctx) => [ctx.interrupt("new?"), review(ctx)], null);
    expect((await thread.open()).map(({ value }) => value)).toEqual(["new?", "old?"]);
  });

  test("reopens a question whose answer is invalid, even if the error is caught", async () => {
    const thread = new TestThread();
    const validate = (value: unknown) => (value === "yes" ? { value } : { issues: [{ message: "must be yes" }] });
    const schema = { "~standard": { version: 1, vendor: "test", validate } } as const;
    const program: Program = (ctx) => (async () => ctx.interrupt("ok?", { schema }))().catch(() => "caught");
    await thread.run(program);
    await expect(thread.answer(program, "no")).rejects.toEqual(errorWith("InvalidArgument"));
    expect(await thread.answer(program, "yes")).toBe("yes");
  });
});

describe("a retry", () => {
  test("waits for running calls, and runs only the failed one again", async () => {
    const thread = new TestThread();
    const program: Program = (ctx) =>
      Promise.all([ctx.task("report", thread.act, "report", 400), ctx.task("mail", thread.actFlakily, "mail")]);
    expect(await thread.run(program, 1, { retryPolicy })).toEqual(["report", "mail"]);
    expect(thread.effects).toEqual(["report", "mail", "mail"]);
  });

  test("keeps a compensated saga failed, and says where the policy belongs", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      try {
        return await ctx.task("pay", thread.actFlakily, "pay");
      } finally {
        await ctx.task("release", thread.act, "release");
      }
    };
    const failure = errorWith("NodeFailed", { task: "pay" }, "outage", "retry policy on the task");
    await expect(thread.run(program, 1, { retryPolicy })).rejects.toEqual(failure);
    await expect(thread.run(program, null)).rejects.toEqual(failure);
    expect(thread.effects).toEqual(["pay", "release"]);
  });

  test("gives the failed branch its number, which a limiter's next job has not taken", async () => {
    const thread = new TestThread();
    const program: Program = (ctx) => {
      const send = (text: string) =>
        ctx.task("send", () => (text === "a1" ? thread.actFlakily(text) : thread.act(text)));
      const job = async (name: string) => [await send(`${name}1`), await send(`${name}2`)];
      const first = job("a").catch(() => Promise.reject(new Error("job failed")));
      return Promise.all([first, first.catch(() => undefined).then(() => job("b"))]);
    };
    expect(String(await thread.run(program, 1, { retryPolicy }))).toBe("a1,a2,b1,b2");
    expect(thread.effects).toEqual(["a1", "a1", "a2", "b1", "b2"]);
  });

  test("after a crash does the same as without one", async () => {
    let thread = new TestThread();
    const program: Program = async (ctx) => {
      const mail = () => {
        if (ctx.retryAttempt === 1) throw new Error("outage");
      };
      const [sent] = await Promise.allSettled([ctx.task("mail", mail), ctx.task("report", thread.act, "report", 50)]);
      if (sent.status === "rejected") throw new Error("not sent");
      return "sent";
    };
    const graph = thread.graph(program, { retryPolicy });
    const reset = () => {
      thread = new TestThread();
    };
    expect(await checkCrashes({ graph, input: 1, reset, ports: () => thread.ports })).toMatchObject({ values: "sent" });
  });

  test("follows a timeout at once, and runs the failed and unfinished calls again", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      const load = await ctx.task("load", thread.act, "load");
      const hang = () => thread.act("hang", ctx.retryAttempt === 1 ? 5_000 : 1);
      const settled = await Promise.allSettled([ctx.task("mail", thread.actFlakily, "mail"), ctx.task("hang", hang)]);
      return [load, ...settled.map(({ status }) => status), await ctx.task("ship", thread.act, "ship")];
    };
    expect(await thread.run(program, 1, { retryPolicy, timeout: 100 })).toEqual([
      "load",
      "fulfilled",
      "fulfilled",
      "ship",
    ]);
    await thread.ports.advance(10_000);
    expect(thread.effects).toEqual(["load", "mail", "hang", "mail", "hang", "ship"]);
  });

  test("without a store gets an unchanged result, and does not wait for a sleep", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      const items = await ctx.task("load", () => ["a"]);
      items.push("b");
      await Promise.race([ctx.sleep(2 * dayMs), ctx.task("mail", thread.actFlakily, "mail")]);
      await ctx.sleep(1_000);
      return items;
    };
    const graph = thread.graph(program, { retryPolicy, checkpointer: false });
    expect(await thread.ports.settle(graph.invoke(1))).toEqual(["a", "b"]);
    await thread.ports.advance(1);
    expect(thread.ports.clock.pending).toBe(0);
  });
});

describe("a graph's node", () => {
  const build = (thread: TestThread) =>
    new StateGraph({ note: Annotation<string>(), answer: Annotation<unknown>() })
      .addNode("review", async (_, ctx) => {
        await ctx.waitForSignal("ready");
        return { answer: [ctx.interrupt("ok?"), await ctx.task("pay", thread.act, ctx.idempotencyKey)] };
      })
      .addNode("draft", () => ({}))
      .addEdge(START, "draft")
      .addEdge("draft", "review")
      .compile({ checkpointer: thread.saver, ports: thread.ports });

  async function pauseAtQuestion(thread: TestThread) {
    const graph = build(thread);
    const invoke = (input: unknown, config = {}) =>
      thread.ports.settle(untilPause(graph, input, { ...thread.config, ...config }));
    const { __interrupt__: [wait] = [] } = await invoke({ note: "" });
    await invoke(new Command({ resume: { [wait!.id]: true } }));
    return { graph, invoke };
  }

  test("shares its numbers with its conditional edge, which can pause too", async () => {
    const { saver, ports, config, act, effects } = new TestThread();
    const graph = new StateGraph({ note: Annotation<string>() })
      .addNode("draft", async (_, ctx) => ({ note: await ctx.task("write", () => act("node")) }))
      .addConditionalEdges(
        "draft",
        (_, ctx) => ctx.task("write", () => act("edge")).then(() => ctx.interrupt<typeof END>("next?")),
        [END],
      )
      .addEdge(START, "draft")
      .compile({ checkpointer: saver, ports });
    await ports.settle(graph.invoke({}, config));
    expect(await ports.settle(graph.invoke(new Command({ resume: END }), config))).toEqual({ note: "node" });
    expect(effects).toEqual(["node", "edge"]);
  });

  test("shows the state of the subgraph that it declares", async () => {
    const { saver, ports, config } = new TestThread();
    const inner = new StateGraph({ note: Annotation<string>() })
      .addNode("ask", (_, ctx) => ({ note: ctx.interrupt<string>("ok?") }))
      .addEdge(START, "ask")
      .compile({ name: "inner" });
    const graph = new StateGraph({ note: Annotation<string>() })
      .addNode("call", (state, ctx) => inner.invoke(state, ctx), { subgraphs: [inner] })
      .addEdge(START, "call")
      .compile({ checkpointer: saver, ports });
    await ports.settle(graph.invoke({ note: "draft" }, config));
    const state = await graph.getState({ threadId: "t" }, { subgraphs: true });
    expect(state?.tasks[0]?.state).toMatchObject({ values: { note: "draft" }, next: ["ask"] });
  });

  test("takes its answer after a state update", async () => {
    const thread = new TestThread();
    const { graph, invoke } = await pauseAtQuestion(thread);
    await thread.ports.settle(graph.updateState({ threadId: "t" }, { note: "edited" }));
    expect(await invoke(new Command({ resume: "yes" }))).toEqual({
      note: "edited",
      answer: ["yes", expect.any(String)],
    });
  });

  test("takes another answer in a fork, with new keys", async () => {
    const thread = new TestThread();
    const { graph, invoke } = await pauseAtQuestion(thread);
    const { config } = (await graph.getState({ threadId: "t" }))!;
    await invoke(new Command({ resume: "yes" }));
    const forked = await invoke(new Command({ resume: "no" }), config);
    expect(forked.answer).toEqual(["no", thread.effects[1]]);
    expect(new Set(thread.effects).size).toBe(2);
  });
});
