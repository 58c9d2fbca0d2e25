import { expect, test } from "vitest";
import { type NodeRunContext, workflow } from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { dayMs, type Program, refusedWith, retryPolicy, TestThread } from "./test-thread.ts";

const hourMs = dayMs / 24;
const decline = () => Promise.reject(new Error("declined"));
const declined = errorWith("NodeFailed", {}, "declined");

function inTwoSteps(thread: TestThread, ctx: NodeRunContext) {
  return async (user: string) => {
    await ctx.task("load", () => thread.delay(20));
    await ctx.task("mail", () => thread.delay(20).then(() => thread.act(user)));
  };
}

test("a return waits for the callbacks of a forEach, through all of their tasks", async () => {
  const thread = new TestThread();
  const program: Program = (ctx) => {
    ["a", "b"].forEach(inTwoSteps(thread, ctx));
    return "sent";
  };
  expect(await thread.run(program)).toBe("sent");
  expect(thread.effects).toEqual(["a", "b"]);
});

test("it waits for a first task that starts just after it, also without a store", async () => {
  const sent: string[] = [];
  const notify = workflow("notify", (user: string, ctx) => {
    void Promise.resolve()
      .then()
      .then(() => ctx.task("mail", () => new Promise((resolve) => setImmediate(() => resolve(sent.push(user))))));
  });
  await notify.invoke("a");
  expect(sent).toEqual(["a"]);
});

test("it pauses for a task's retry", async () => {
  const thread = new TestThread();
  const options = { name: "mail", retryPolicy: { ...retryPolicy, initialInterval: dayMs, pause: true } };
  const program: Program = async (ctx) => {
    void (async () => await ctx.task(options, thread.actFlakily, "mail"))();
    return await ctx.task("save", () => thread.delay(20).then(() => "saved"));
  };
  expect(await thread.run(program)).toMatchObject({ __interrupt__: [{}] });
  expect(await thread.answer(program)).toBe("saved");
  expect(thread.effects).toEqual(["mail", "mail"]);
});

function remindAfter(thread: TestThread, ctx: NodeRunContext, ms: number) {
  return async (user: string) => {
    await ctx.sleep(ms);
    await ctx.task("remind", thread.act, `remind ${user}`);
    await ctx.sleep(ms);
    await ctx.task("close", thread.act, `close ${user}`);
  };
}

test.each([20, hourMs])("it waits for callbacks that sleep %i ms before each task", async (ms) => {
  const thread = new TestThread();
  thread.children = {};
  const order = await thread.deploy((ctx) => {
    ["a", "b"].forEach(remindAfter(thread, ctx, ms));
    return "sent";
  });
  const handle = await thread.ports.settle(order.submit("start"));
  expect(await thread.ports.settle(handle.result())).toBe("sent");
  expect(thread.effects.toSorted()).toEqual(["close a", "close b", "remind a", "remind b"]);
});

test("it waits for a callback's sleep without a store too", async () => {
  const sent: string[] = [];
  const notify = workflow("notify", (users: string[], ctx) =>
    users.forEach(async (user) => {
      await ctx.sleep(1);
      await ctx.task("mail", (to: string) => sent.push(to), user);
    }),
  );
  await notify.invoke(["a", "b"]);
  expect(sent.toSorted()).toEqual(["a", "b"]);
});

const invoice = workflow("invoice", async (user: string, ctx) => {
  await ctx.sleep(hourMs);
  return user === "broke" ? await ctx.task("pay", decline) : user;
});

async function mailInvoices(thread: TestThread, method: "runChild" | "startChild", users: string[]) {
  thread.children = { invoice };
  const order = await thread.deploy((ctx) =>
    users.forEach(async (user) => {
      await (method === "runChild" ? ctx.runChild(invoice, user) : ctx.startChild(invoice, user));
      await ctx.task("mail", thread.act, user);
    }),
  );
  const handle = await thread.ports.settle(order.submit("start"));
  return await thread.ports.settle(handle.result());
}

test.each(["runChild", "startChild"] as const)("it waits for callbacks that await %s first", async (method) => {
  const thread = new TestThread();
  await mailInvoices(thread, method, ["a", "b"]);
  expect(thread.effects.toSorted()).toEqual(["a", "b"]);
});

test("the failure of a child that such a callback awaits fails the run", async () => {
  await expect(mailInvoices(new TestThread(), "runChild", ["broke"])).rejects.toThrow("declined");
});

const leftBehind: [string, Program][] = [
  ["a sleep that nothing awaits", (ctx) => void ctx.sleep(dayMs)],
  ["a deadline with a callback", (ctx) => void ctx.sleep(dayMs).then(String)],
  ["a deadline that has lost to a plain value", (ctx) => Promise.race([ctx.sleep(dayMs), undefined])],
  ["a signal", (ctx) => void (async () => await ctx.waitForSignal("stop"))()],
  [
    "an earlier deadline in an async function",
    (ctx) => Promise.race([(async () => await ctx.sleep(dayMs))(), ctx.task("fast", () => undefined)]),
  ],
  [
    "a deadline that a callback's task has beaten",
    (ctx) => void (async () => await Promise.race([ctx.sleep(dayMs), ctx.task("fast", () => 1)]))(),
  ],
];

test.each(leftBehind)("it does not wait for %s", async (_, start) => {
  const program: Program = async (ctx) => (await start(ctx)) ?? "done";
  expect(await new TestThread().run(program)).toBe("done");
});

const forgotten: [string, (ctx: NodeRunContext) => unknown][] = [
  ["a task without an await", (ctx) => ctx.task("pay", decline)],
  ["a then without a catch", (ctx) => ctx.task("pay", decline).then(String)],
  ["a forgotten callback", async (ctx) => await ctx.task("pay", decline)],
];

test.each(forgotten)("the failure of %s fails the run, before and after the return", async (_, start) => {
  await expect(new TestThread().run((ctx) => void start(ctx))).rejects.toEqual(declined);
  const thread = new TestThread();
  const program: Program = (ctx) => {
    start(ctx);
    return ctx.task("save", () => thread.delay(20));
  };
  await expect(thread.run(program)).rejects.toEqual(declined);
});

test("a retry runs the failed task again", async () => {
  const thread = new TestThread();
  const program: Program = (ctx) => {
    void ctx.task("mail", thread.actFlakily, "mail");
    return "sent";
  };
  expect(await thread.run(program, 1, { retryPolicy })).toBe("sent");
  expect(thread.effects).toEqual(["mail", "mail"]);
});

test("a failure that is caught, however late, does not fail it", async () => {
  const thread = new TestThread();
  const program: Program = async (ctx) => {
    const late = [ctx.task("pay", decline), (async () => await ctx.task("book", decline))()];
    await ctx.task("save", () => thread.delay(20));
    void ctx.task("mail", decline).catch(() => ctx.task("report", thread.act, "report"));
    return (await Promise.allSettled(late)).map(({ status }) => status);
  };
  expect(await thread.run(program)).toEqual(["rejected", "rejected"]);
  expect(thread.effects).toEqual(["report"]);
});

test("it does not wait for a known loser of a race", async () => {
  const thread = new TestThread();
  const never = () => new Promise(() => undefined);
  expect(await thread.run((ctx) => Promise.race([ctx.task("slow", never), ctx.task("fast", () => 1)]))).toBe(1);
});

test("a loser inside an async function ends its task, and starts no other", async () => {
  const thread = new TestThread();
  const program: Program = (ctx) => Promise.race([inTwoSteps(thread, ctx)("a"), ctx.task("fast", () => "fast")]);
  expect(await thread.run(program)).toBe("fast");
  expect(thread.effects).toEqual([]);
});

test("such a loser neither fails the run nor keeps it waiting for an answer", async () => {
  const thread = new TestThread();
  const losers = [() => thread.delay(20).then(decline), (ctx: NodeRunContext) => ctx.interrupt("ok?")];
  const program: Program = (ctx) =>
    Promise.race([
      ...losers.map(async (loser) => await ctx.task("slow", () => loser(ctx))),
      ctx.task("fast", () => thread.act("fast", 5)),
    ]);
  expect(await thread.run(program)).toBe("fast");
});

test("an earlier callback that still has a task to call halts the run, until it is awaited", async () => {
  const thread = new TestThread();
  const release =
    (awaits: boolean): Program =>
    async (ctx) => {
      const sent = inTwoSteps(thread, ctx)("a");
      await ctx.task("save", () => 1);
      if (awaits) await sent;
    };
  await expect(thread.run(release(false))).rejects.toEqual(refusedWith("replay-task-dropped", 'task "mail"'));
  await thread.run(release(true), null);
  expect(thread.effects).toEqual(["a"]);
});
