/** What a task's caller gets, in the first execution and in a replay. */
import { inspect } from "node:util";
import { describe, expect, test } from "vitest";
import { Annotation, MemorySaver, START, StateGraph, workflow } from "../../../../../src/mod.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { expectWarnings } from "../../../../support/warnings.ts";
import { type Program, retryPolicy, TestThread } from "../../replay/test-thread.ts";

expectWarnings('task "load": its result is an instance of Order');

class Order {
  id = "o1";
  _id = 7;
  _client = { apiKey: "secret" };
  #cents = 250;
  get cents() {
    return this.#cents;
  }
  get coupon(): never {
    throw new Error("none");
  }
}
class Rows extends Array<object> {}
class NotFoundError extends Error {}

const hide = <T extends object>(value: T, members: object) =>
  Object.defineProperties(value, Object.fromEntries(Object.entries(members).map(([name, value]) => [name, { value }])));
const rows = () => hide(Rows.from([{ password: "hash" }]), { count: 3, state: { pid: 1 } });
const storedRows = hide([{ password: "hash" }], { count: 3 });
const instance = (fields: object, methods: object = {}) => Object.assign(Object.create(methods), fields);
const cycle: Record<string, unknown> = {};
cycle.self = cycle;

/** Shows hidden members too, except where a Buffer lies in its pool. */
const show = (value: unknown) =>
  inspect(value, { depth: 10, showHidden: true }).replace(/<Buffer ([\da-f ]+).*>/s, "$1");

async function observe(call: Program): Promise<{ seen: unknown[]; thread: TestThread }> {
  const [thread, seen] = [new TestThread(), [] as unknown[]];
  const program: Program = async (ctx) => {
    seen.push(await call(ctx));
    ctx.interrupt("ok?");
  };
  await thread.run(program);
  await thread.answer(program);
  return { seen, thread };
}

describe.each([
  [
    "hidden properties and getters",
    () =>
      hide(
        {
          get a() {
            return 1;
          },
          [Symbol()]: 2,
        },
        { _request_id: "r" },
      ),
    { a: 1 },
    false,
  ],
  ["only hidden properties", () => hide({}, { _request_id: "r" }), {}, false],
  ["a Buffer", () => ({ bytes: Buffer.from("hé") }), { bytes: Buffer.from("hé") }, false],
  ["an array subclass", rows, storedRows, true],
  [
    "such arrays in collections",
    () => new Map([["a", new Set([rows()])]]),
    new Map([["a", new Set([storedRows])]]),
    true,
  ],
  ["a match", () => "a1".match(/\d/), hide(["1"], { index: 1, input: "a1", groups: undefined }), false],
  ["an instance", () => [new Order()], [{ id: "o1", _id: 7, cents: 250 }], true],
  ["text as JSON", () => ({ price: instance({ digits: [1] }, { toJSON: () => "19.99" }) }), { price: "19.99" }, true],
  [
    "a document",
    () => instance({ _id: "1", password: "p" }, { id: "1", toJSON: () => ({ _id: "1" }) }),
    { id: "1", _id: "1" },
    true,
  ],
  [
    "a write in MySQL",
    () => [instance({ affectedRows: 1, insertId: 7 }), undefined],
    [{ affectedRows: 1, insertId: 7 }, undefined],
    false,
  ],
  [
    "an instance in a query's rows",
    () => instance({ command: "SELECT", rowCount: 1, rows: [{ span: instance({ days: 2 }) }] }),
    { command: "SELECT", rowCount: 1, rows: [{ span: { days: 2 } }] },
    true,
  ],
  ["an envelope as JSON", () => instance({ content: "Hi" }, { toJSON: () => ({ lc: 1 }) }), { content: "Hi" }, true],
])("%s", (_, make: () => unknown, expected: unknown, warns) => {
  test.each<[string, Program]>([
    ["a task", (ctx) => ctx.task("load", make)],
    ["a task in a task", (ctx) => ctx.task("outer", () => ctx.task("load", make))],
    ["a cached task", (ctx) => ctx.task({ name: "load", cachePolicy: true }, make)],
  ])("from %s", async (_, call) => {
    const { seen, thread } = await observe(call);
    expect(seen).toStrictEqual([expected, expected]);
    expect(seen.map(show)).toEqual([show(expected), show(expected)]);
    expect(thread.warnings).toEqual(warns ? ["result-class-lost"] : []);
  });
});

test("a returned error loses its class in every execution, with a warning", async () => {
  const error = new NotFoundError("gone");
  const { seen, thread } = await observe((ctx) => ctx.task("load", () => error));
  expect(seen.map((each) => [each instanceof NotFoundError, (each as Error).message])).toEqual([
    [false, "gone"],
    [false, "gone"],
  ]);
  expect(thread.ports.lines.map(({ message }) => message)).toEqual([
    expect.stringMatching(/"load": its result is an instance of NotFoundError/),
  ]);
});

test("an error with a request gets the form of a thrown one", async () => {
  const error = Object.assign(new Error("no"), { response: { status: 404, send() {}, key: "secret" } });
  const { seen } = await observe((ctx) => ctx.task("load", () => ({ error })));
  for (const result of seen as { error: Error }[])
    expect({ ...result.error }).toEqual({ status: 404, response: { status: 404 } });
});

test("a converted result can go into state, and a library's own value is explained", async () => {
  const graph = (isTask: boolean) =>
    new StateGraph({ value: Annotation<unknown>() })
      .addNode("load", async (_, ctx) => ({
        value: isTask ? await ctx.task("load", () => [rows(), new Order()]) : new Order(),
      }))
      .addEdge(START, "load")
      .compile({ checkpointer: new MemorySaver(), ports: new TestThread().ports });
  expect(await graph(true).invoke({}, { threadId: "t" })).toMatchObject({
    value: [[{ password: "hash" }], { id: "o1" }],
  });
  await expect(graph(false).invoke({}, { threadId: "t" })).rejects.toThrow("return only the fields");
});

test("a run without a store converts a result too, and keeps one that cannot be stored", async () => {
  const load = (result: unknown) => workflow("plain", (_: number, ctx) => ctx.task("load", () => result)).invoke(0);
  expect(await load(new Order())).toStrictEqual({ id: "o1", _id: 7, cents: 250 });
  expect(await load(new Response())).toBeInstanceOf(Response);
});

describe("a lost result", () => {
  const lostAt = (path: string) =>
    errorWith("NodeFailed", { reason: "replay-result-lost", path: `task "pay".result${path}` }, "has run");

  test.each<[string, unknown, string]>([
    ["a function", { send() {} }, ".send"],
    ["a cycle", cycle, ".self"],
    ["a Response", new Response("paid"), ""],
    ["a File", [new File([], "a")], "[0]"],
    ["a stream", { body: new ReadableStream() }, ".body"],
    ["an iterable", new Float32Array(1), ""],
    ["an instance without public data", instance({ _a: 1 }), ""],
    ["a credential", instance({ headers: { "x-api-key": "secret" } }), '.headers["x-api-key"]'],
    ["a credential in JSON", instance({ token: "secret" }, { toJSON: () => ({ token: "secret" }) }), ".token"],
    ["a toJSON that throws", instance({}, { toJSON: () => JSON.parse("") }), ""],
    ["too much", "x".repeat(17 * 2 ** 20), ""],
  ])("is reported for %s", async (_, value, path) => {
    await expect(new TestThread().run((ctx) => ctx.task("pay", () => value))).rejects.toEqual(lostAt(path));
  });

  test.each(["a task", "a cached task", "a task in a task", "a subgraph", "a child", "a sibling of a failure"])(
    "in %s reaches no catch, policy or cleanup, and a retry has the same key",
    async (place) => {
      const thread = new TestThread();
      const keys: string[] = [];
      let isFixed = false;
      const pay: Program = (ctx) =>
        ctx.task({ name: "pay", retryPolicy, cachePolicy: place === "a cached task" }, async () => {
          keys.push(ctx.idempotencyKey);
          await thread.delay(5);
          return isFixed ? "paid" : new Response("paid");
        });
      const inner = workflow({ name: "inner", retryPolicy }, (_: number, ctx) => pay(ctx));
      if (place === "a child") thread.children = { inner };
      const call: Program = async (ctx) => {
        if (place === "a task in a task") return await ctx.task({ name: "outer", retryPolicy }, () => pay(ctx));
        if (place === "a subgraph") return await ctx.invoke(inner, 0);
        return await (place === "a child" ? ctx.runChild(inner, 0) : pay(ctx));
      };
      const program: Program = async (ctx) => {
        const paid = Promise.resolve(call(ctx)).catch(() => ctx.task("refund", thread.act, "refund"));
        const fails = place === "a sibling of a failure" && !isFixed;
        return (await Promise.all([paid, fails && ctx.task("other", () => Promise.reject(new Error("no")))]))[0];
      };
      const options = { retryPolicy, cleanup: () => void thread.effects.push("cleanup") };
      await expect(thread.run(program, "start", options)).rejects.toEqual(lostAt(""));
      isFixed = true;
      expect(await thread.run(program, null, options)).toBe("paid");
      expect(keys).toEqual([keys[0], keys[0]]);
      expect(thread.effects).toEqual([]);
    },
  );
});
