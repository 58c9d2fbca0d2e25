/** A workflow's body that awaits the network, or changes another run, halts before a replay can repeat that. */
import { once } from "node:events";
import { get } from "node:http";
import http2 from "node:http2";
import { type AddressInfo, connect } from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import { afterAll, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import {
  Annotation,
  MemorySaver,
  repeatable,
  START,
  StateGraph,
  type WorkflowContext,
  workflow,
} from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { startLoopbackService } from "../../../support/network/loopback-service.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { until } from "../../../support/wait.ts";

type Body = (ctx: WorkflowContext<string>) => unknown;

const service = await startLoopbackService();
const { received } = service;
afterAll(() => service[Symbol.dispose]());
beforeEach(() => void received.splice(0));

const halt = errorWith("FailedPrecondition", { reason: "replay-effect-outside-task" });
const savedFetch = fetch;
const post = async (send = fetch) => await (await send(`${service.url}/charge`, { method: "POST" })).text();
const define = (body: Body, options: object = {}) =>
  workflow({ name: "flow", ...options }, (_: string, ctx) => body(ctx));
const run = async (body: Body) => await (await inApp({ flow: define(body) })).graphs.flow.invoke("", { threadId: "t" });

async function openSocket() {
  const socket = connect(service.echoPort, "127.0.0.1");
  onTestFinished(() => void socket.destroy());
  await once(socket, "connect");
  return socket;
}

describe("a body halts after one request", () => {
  const clients: Record<string, () => Promise<() => Promise<unknown>>> = {
    fetch: async () => post,
    "a saved fetch with an open connection": async () => post().then(() => () => post(savedFetch)),
    "node:http": async () => () => once(get(service.url), "response").then(([response]) => response.resume()),
    "an open socket": async () => {
      const socket = await openSocket();
      return () => (socket.write("query") ? once(socket, "data") : Promise.reject());
    },
    "an open HTTP/2 session": async () => {
      const server = http2.createServer((_request, response) => received.push("h2" as never) && response.end());
      await once(server.listen(0, "127.0.0.1"), "listening");
      const session = http2.connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
      onTestFinished(() => session.close(() => server.close()));
      await once(session, "connect");
      return () => once(session.request({ ":method": "POST" }).end().resume(), "response");
    },
    "the end of a socket": async () => () => once(connect(service.echoPort, "127.0.0.1").end("query"), "data"),
  };

  test.each(Object.entries(clients))("of %s, whatever it catches", async (_name, open) => {
    const send = await open();
    received.splice(0);
    const [ship, cleanup] = [vi.fn(), vi.fn()];
    const body: Body = (ctx) => send().then(() => ctx.task("ship", ship).catch(() => "caught"));
    const app = await inApp({ flow: define(body, { cleanup, retryPolicy: { maxAttempts: 3 } }) });

    await expect(app.graphs.flow.invoke("", { threadId: "t" })).rejects.toEqual(halt);
    expect([received.length, ship.mock.calls, cleanup.mock.calls]).toEqual([1, [], []]);
  });

  const child = workflow("child", () => 1);
  const calls: Record<string, Body> = {
    "a sleep": (ctx) => ctx.sleep(5_000),
    "a question": (ctx) => ctx.interrupt("ok?"),
    "a signal": (ctx) => ctx.waitForSignal("go"),
    "a subgraph": (ctx) => ctx.invoke(child, null),
    "a child": (ctx) => ctx.runChild(child, null),
    "ctx.store": (ctx) => ctx.store.get(["a"], "b"),
    "a task after a timer": (ctx) => delay(1).then(() => ctx.task("a", () => 1)),
    "a task after repeatable": (ctx) => repeatable(() => delay(1)).then(() => ctx.task("a", () => 1)),
  };

  test.each(Object.entries(calls))("before %s", async (_name, call) => {
    await expect(run((ctx) => post().then(() => call(ctx)))).rejects.toEqual(halt);
  });

  test("and continues once a deploy has moved it into a task", async () => {
    const saver = new MemorySaver();
    const reserve = vi.fn();
    const release = (isFixed: boolean) =>
      define(async (ctx) => {
        await ctx.task("reserve", reserve);
        await (isFixed ? ctx.task("charge", () => post()) : post());
        await pauseBriefly(ctx);
        return "done";
      });
    const first = await inApp({ flow: release(false) }, saver);
    const { id, result } = await first.graphs.flow.submit("");
    await expect(result()).rejects.toThrow(/sent once.*ctx\.task\(\).*repeatable\(\)/);
    await first.close();

    const fixed = (await inApp({ flow: release(true) }, saver)).graphs.flow.run(id);
    await fixed.retry();
    expect([await fixed.result(), reserve.mock.calls.length, received.length]).toEqual(["done", 1, 2]);
  });
});

describe("a body may", () => {
  const log = () => void post().catch(() => {});
  // biome-ignore lint/suspicious/noThenProperty: it stands for a query builder
  const builder = { then: (resolve: (text: string) => void) => post().then(resolve) };
  const bodies: Record<string, Body> = {
    "send a request in a task": (ctx) => ctx.task("charge", () => post()).then(() => delay(1)),
    "await a plain timer": () => delay(1),
    "log over the network": log,
    "await a request in repeatable": () => repeatable(() => post()),
    "return a lazy query from repeatable": () => repeatable(() => builder),
    "log, and await a timer in repeatable": () => Promise.all([log(), repeatable(() => delay(1))]),
    "log, and await timers": () => Promise.all([log(), delay(1).then(() => new Promise((end) => setTimeout(end, 50)))]),
    "log in repeatable, and await a timer": () => Promise.all([repeatable(log), delay(1)]),
    "log, and call a task under a lock": (ctx) =>
      Promise.all([log(), repeatable(() => post().then(() => ctx.task("locked", () => 1)))]),
    "log, and wait for ctx.limit": (ctx) =>
      Promise.all([log(), ctx.limit({ name: "api", requests: { perMinute: 600 } })]),
  };

  test.each(Object.entries(bodies))("%s", async (_name, before) => {
    const body: Body = async (ctx) => {
      await before(ctx);
      await pauseBriefly(ctx);
      return await ctx.task("ship", () => "shipped");
    };
    expect(await run(body)).toBe("shipped");
  });

  test("await a request after its last call", async () => {
    expect(await run((ctx) => pauseBriefly(ctx).then(() => post()))).toBe("{}");
  });

  test("log while it waits for a limiter that another run holds", async () => {
    let last: Promise<unknown> = Promise.resolve();
    const flow = define((ctx) => {
      log();
      last = last.then(() => ctx.task("work", () => delay(20, "done")));
      return last;
    });
    const app = await inApp({ flow });
    const outputs = await Promise.all(["a", "b"].map((threadId) => app.graphs.flow.invoke("", { threadId })));
    expect(outputs).toEqual(["done", "done"]);
  });

  test("use ctx.log with a logger that sends requests, and await a timer", async () => {
    const flow = define(async (ctx) => {
      ctx.log.info("starting");
      return await delay(1).then(() => ctx.task("ship", () => "shipped"));
    });
    const app = await inApp({ flow }, undefined, undefined, { logger: { log } });
    expect(await app.graphs.flow.invoke("", { threadId: "t" })).toBe("shipped");
  });
});

test("a node, and a workflow without a store, may await requests", async () => {
  const body = (ctx: Pick<WorkflowContext, "task">) => post().then(() => ctx.task("ship", () => "shipped"));
  const graph = new StateGraph({ out: Annotation<string>() })
    .addNode("node", async (_, ctx) => ({ out: await body(ctx) }))
    .addEdge(START, "node")
    .compile({ name: "node", checkpointer: new MemorySaver() });
  expect(await graph.invoke({}, { threadId: "t" })).toEqual({ out: "shipped" });
  expect(await define(body).invoke("")).toBe("shipped");
});

describe("a body that uses the app", () => {
  type Use = (app: Awaited<ReturnType<typeof start>>["app"], ctx: WorkflowContext<string>) => Promise<unknown>;

  async function start(use: (...args: never[]) => Promise<unknown>, isLast = false) {
    const send = vi.fn();
    const mail = workflow("mail", (_: string, ctx) => ctx.task("send", send));
    const listener = workflow("listener", (_: string, ctx) => ctx.waitForSignal("go"));
    const flow = define(async (ctx): Promise<string> => {
      await use(app as never, ctx as never);
      if (!isLast) await pauseBriefly(ctx);
      return "done";
    });
    const app = await inApp({ flow, mail, listener });
    await app.graphs.listener.submit("", { runId: "listener" });
    return { app, send, result: app.graphs.flow.invoke("", { threadId: "t" }) };
  }

  const submissions: Record<string, Use> = {
    "submit()": (app) => app.graphs.mail.submit(""),
    "a submit() that nothing awaits": async (app) => void app.graphs.mail.submit(""),
    "runs.submit()": (app) => app.runs.submit({ graph: "mail" }),
  };

  test.each(Object.entries(submissions))("is refused before %s", async (_name, use) => {
    const { app, result } = await start(use);
    await expect(result).rejects.toEqual(halt);
    await expect(result).rejects.toThrow("ctx.submit");
    expect((await app.runs.list({ graph: "mail" })).runs).toEqual([]);
  });

  const effects: Record<string, Use> = {
    "invoke() on another thread": (app) => app.graphs.mail.invoke("", { threadId: "other" }),
    "a handle's signal()": (app) => app.graphs.listener.run("listener").signal("go"),
    "runs.signal()": (app) => app.runs.signal({ threadId: "listener", name: "go" }),
  };

  test.each(Object.entries(effects))("halts after %s, unless that follows its last call", async (_name, use) => {
    await expect((await start(use)).result).rejects.toEqual(halt);
    expect(await (await start(use, true)).result).toBe("done");
  });

  test("may submit in a task", async () => {
    const use: Use = (app, ctx) => ctx.task("submit", async () => (await app.graphs.mail.submit("")).id);
    const { send, result } = await start(use);
    expect(await result).toBe("done");
    await until(() => send.mock.calls.length === 1, { what: "the mail" });
  });
});

test("each call of ctx.store in a body is a task, including its embeddings", async () => {
  const embed = vi.fn((texts: string[]) => post().then(() => texts.map(() => [1, 0])));
  const output = await run(async (ctx) => {
    const store = ctx.store.withIndex({ embed });
    const before = await store.get(["visits"], "count");
    await store.put(["visits"], "count", { count: Number(before?.value.count ?? 0) + 1 });
    const found = await store.search(["visits"], { query: "count" });
    const namespaces = await store.listNamespaces();
    await store.delete(["visits"], "count");
    await pauseBriefly(ctx);
    return [before, found.map(({ value }) => value), namespaces];
  });
  expect(output).toEqual([null, [{ count: 1 }], [["visits"]]]);
  expect(embed).toHaveBeenCalledTimes(2);
});
