/** Tasks and tools return and throw what real libraries do. The library's own value is the oracle. */

import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import {
  APICallError,
  createUIMessageStreamResponse,
  isStepCount,
  generateText as plainGenerateText,
  ToolLoopAgent,
  tool,
} from "ai";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { createReactAgent, MemorySaver, workflow } from "../../../src/mod.ts";
import { durable } from "../../../src/sdk/ai-sdk/mod.ts";
import * as turns from "../../../src/sdk/ai-sdk/turn/mod.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../src/testing/mod.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { pauseBriefly } from "../../support/pause-briefly.ts";
import { createReplica } from "../../support/replica.ts";
import { untilPause } from "../../support/runs/until-pause.ts";
import { type Clients, openClients, type Reply, secret, type Untyped } from "./real-clients.ts";

let clients: Clients;
beforeAll(async () => {
  clients = await openClients();
  await clients.pool.query(
    "create table users (id int, name text, at timestamptz); insert into users values (1, 'Ann', '2020-01-02Z')",
  );
}, 300_000);
afterAll(() => clients.close());

function openSqlite(): { url: string; hasSecret(): boolean } {
  const folder = mkdtempSync(join(tmpdir(), "libraries-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return {
    url: `sqlite:${join(folder, "store.db")}`,
    hasSecret: () => readdirSync(folder).some((file) => readFileSync(join(folder, file)).includes(secret)),
  };
}

async function startApp<Graphs extends object>(graphs: Graphs, store: string) {
  const app = createReplica({ graphs, store, logger: { log() {} } });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  return app;
}

const queryUsers = () => clients.pool.query("select *, 'ab'::bytea as bytes, interval '2 days' as span from users");

/** How each value is made, and what a program reads from it. */
const values: Record<string, [make: () => unknown, read: (value: Untyped) => unknown]> = {
  openai: [
    () => clients.request("openai", { body: { id: "c1", choices: [{ message: { content: "Hi" } }] } }),
    ({ choices }) => choices[0].message.content,
  ],
  anthropic: [
    () => clients.request("anthropic", { body: { id: "m1", content: [{ type: "text", text: "Hi" }] } }),
    ({ content }) => content,
  ],
  stripe: [
    () => clients.request("stripe", { body: { id: "pi_1", status: "succeeded" } }),
    ({ id, status }) => [id, status],
  ],
  s3: [() => clients.request("putObject", { body: "" }), ({ ETag, $metadata }) => [ETag, $metadata.httpStatusCode]],
  slack: [() => clients.request("slack", { body: { ok: true, ts: "1.2" } }), ({ ts }) => ts],
  ai: [
    () => plainGenerateText({ model: scriptedModel(["Hi"]), prompt: "Hello" }),
    ({ text, finishReason, steps }) => [text, finishReason, steps[0].text],
  ],
  langchain: [
    () =>
      new (clients.load("@langchain/core/messages").AIMessage)({
        content: "Hi",
        tool_calls: [{ id: "t", name: "f", args: {} }],
      }),
    ({ content, tool_calls, text }) => [content, tool_calls, text],
  ],
  nodemailer: [
    () =>
      clients
        .load("nodemailer")
        .createTransport({ streamTransport: true, buffer: true })
        .sendMail({ from: "a@example.test", to: "b@example.test", text: "t" }),
    ({ envelope, message }) => [envelope.to, message.toString().includes("a@example.test")],
  ],
  pg: [queryUsers, ({ rowCount, rows: [row] }) => [rowCount, row.at, row.bytes.toString("hex"), row.span.days]],
  postgres: [() => clients.sql`select * from users`, (rows) => [rows.count, rows.length, rows[0].at]],
  decimal: [() => ({ price: new (clients.load("decimal.js"))("19.99") }), ({ price }) => [`${price}`, Number(price)]],
  mongoose: [
    () => {
      const mongoose = new (clients.load("mongoose").Mongoose)();
      const User = mongoose.model(
        "User",
        new mongoose.Schema({ tags: [String] }, { autoCreate: false, autoIndex: false }),
      );
      return new User({ _id: "0123456789abcdef01234567", tags: ["a"] });
    },
    ({ id, _id, tags }) => [id, String(_id), [...tags]],
  ],
  bson: [
    () => {
      const mongoose = new (clients.load("mongoose").Mongoose)();
      const schema = new mongoose.Schema({ price: "Decimal128" }, { autoCreate: false, autoIndex: false });
      const { Decimal128, Long } = mongoose.mongo;
      const item = new (mongoose.model("Item", schema))({ price: "0.10" });
      return { item, price: Decimal128.fromString("19.99"), count: Long.fromString("-9007199254740993") };
    },
    ({ item, price, count }) => [item.price.toString(), `${price}`, BigInt(count.toString())],
  ],
  dayjs: [() => clients.load("dayjs")(86_400_000), (day) => JSON.stringify(day)],
};

test.each(["sqlite", "postgres"])(
  "a workflow on %s reads the same data before a pause and after a restart",
  async (kind) => {
    const sqlite = openSqlite();
    const store = kind === "sqlite" ? sqlite.url : clients.databaseUrl;
    const expected: Record<string, unknown> = {};
    for (const [name, [make, read]] of Object.entries(values)) expected[name] = read(await make());
    const seen: unknown[] = [];
    let callCount = 0;
    const flow = workflow("flow", async (_: number, ctx) => {
      const data: Record<string, unknown> = {};
      for (const [name, [make, read]] of Object.entries(values)) {
        const call = () => {
          callCount++;
          return make();
        };
        data[name] = read(await ctx.task(name, call));
      }
      seen.push(data);
      await ctx.waitForSignal("go");
    });
    const first = await startApp({ flow }, store);
    await first.graphs.flow.invoke(0, { threadId: "t", runId: "r", onWait: "return" });
    await first.close();
    const run = (await startApp({ flow }, store)).graphs.flow.run("r");
    await run.signal("go");
    await run.result();
    expect(seen).toEqual([expected, expected]);
    expect(callCount).toBe(Object.keys(values).length);
    expect(sqlite.hasSecret()).toBe(false);
  },
);

test.each(["node-postgres", "postgres-js"])(
  "a task returns Drizzle's writes on %s without a warning",
  async (driver) => {
    const { pgTable, integer } = clients.load("drizzle-orm/pg-core");
    const notes = pgTable("notes", { id: integer() });
    // Drizzle replaces the parsers of a postgres.js client, so it gets its own.
    const postgres = clients.load("postgres");
    const client = driver === "postgres-js" ? (postgres.default ?? postgres)(clients.databaseUrl) : clients.databaseUrl;
    const db = clients.load(`drizzle-orm/${driver}`).drizzle(client);
    onTestFinished(() => db.$client.end());
    await db.execute("create table if not exists notes (id int)");
    const flow = workflow("drizzle writes", async (_: number, ctx) => {
      await ctx.task("insert", () => db.insert(notes).values({ id: 1 }));
      await ctx.task("update", () => db.execute("update notes set id = 2 returning id"));
      const deleted: Untyped = await ctx.task("delete", () => db.delete(notes));
      return deleted.rowCount ?? deleted.count;
    });
    const { lines, logger } = virtualPorts();
    const app = createReplica({ graphs: { flow }, store: "memory:", logger });
    onTestFinished(() => app.close({ drainMs: 0 }));
    await app.start();
    expect(await app.graphs.flow.invoke(0, { threadId: "t" })).toBe(1);
    expect(lines.filter(({ fields }) => fields?.reason === "result-class-lost")).toEqual([]);
  },
);

test.each(["getObject", "axios", "fetch"] as const)(
  "the live result of %s stops the run, and reaches no catch",
  async (name) => {
    const store = openSqlite();
    const flow = workflow("flow", (_: number, ctx) =>
      ctx.task("call", () => clients.request(name, { body: "{}" })).catch(() => ctx.task("undo", () => "undone")),
    );
    const app = await startApp({ flow }, store.url);
    await expect(app.graphs.flow.invoke(0, { threadId: "t" })).rejects.toEqual(
      errorWith("NodeFailed", { reason: "replay-result-lost" }),
    );
    expect(store.hasSecret()).toBe(false);
  },
);

describe("the error of a client", () => {
  const aws = (status: number, code: string): Reply => ({ status, body: `<Error><Code>${code}</Code></Error>` });
  const limited = (reply: Reply): Reply => ({ ...reply, status: 429, headers: { "retry-after": "7" } });
  const notFound = { status: 404, body: { error: { message: "No" } } };

  /** The AI SDK first retries by itself, after the time in `retry-after-ms`. */
  const modelLimit = (code: string): Reply => ({
    status: 429,
    headers: { "retry-after-ms": "1", "retry-after": "7" },
    body: { error: { message: "No", code } },
  });
  const reset = String(Math.floor(virtualPorts().clock.wallMs() / 1_000) + 90);
  const forbidden = (headers: Record<string, string>, message = "No"): Reply => ({
    status: 403,
    headers,
    body: { message },
  });

  /** Returns the delay before the default policy's second attempt, or undefined if there is none. */
  async function findRetryDelayMs(call: () => Promise<unknown>): Promise<number | undefined> {
    const ports = virtualPorts();
    const retryPolicy = { pause: true, initialInterval: 2_000, jitter: false, logWarning: false };
    const flow = workflow({ name: "flow", checkpointer: new MemorySaver(), ports }, (_: number, ctx) =>
      ctx.task({ name: "call", retryPolicy }, async () => await call()).catch(() => "failed"),
    );
    const result: Untyped = await untilPause(flow, 0, { threadId: "t" });
    return result === "failed" ? undefined : result.__interrupt__[0].wait.untilMs - ports.clock.wallMs();
  }

  test.each<[Parameters<Clients["request"]>[0], Reply, number | undefined]>([
    ["github", forbidden({ "retry-after": "7" }), 7_000],
    ["github", forbidden({ "x-ratelimit-remaining": "0", "x-ratelimit-reset": reset }), 90_000],
    ["github", forbidden({}, "You have exceeded a secondary rate limit."), 60_000],
    ["github", forbidden({ "x-ratelimit-remaining": "9", "x-ratelimit-reset": reset }), undefined],
    ["generateText", modelLimit("rate_limit_exceeded"), 7_000],
    ["generateText", modelLimit("insufficient_quota"), undefined],
    ["axiosWithTimeout", {}, 2_000],
    ["axiosFetchWithTimeout", {}, 2_000],
    ["axiosAborted", {}, undefined],
    ["s3WithTimeout", {}, 2_000],
    ["s3Aborted", {}, undefined],
    ["slack", { body: { ok: false, error: "channel_not_found" } }, undefined],
    ["slack", { body: { ok: false, error: "internal_error" } }, 2_000],
    ["putObject", aws(400, "InvalidArgument"), undefined],
    ["putObject", aws(400, "ThrottlingException"), 2_000],
    ["putObject", aws(500, "InternalError"), 2_000],
    ["putObject", limited(aws(429, "TooManyRequestsException")), 7_000],
    ["slack", limited({ body: "" }), 7_000],
    ["openai", limited(notFound), 7_000],
    ["stripe", limited(notFound), 7_000],
    ["axios", notFound, undefined],
  ])("%s with %o is retried after %o ms", async (name, reply, delayMs) => {
    expect(await findRetryDelayMs(() => clients.request(name, reply))).toBe(delayMs);
  });

  test.each<[string, boolean]>([
    ["23505", false],
    ["22012", false],
    ["42P01", false],
    ["42P05", true],
    ["40001", true],
    ["40P01", true],
    ["57014", true],
  ])("of Postgres with code %s is retried: %o", async (code, isRetried) => {
    const text = `do $$ begin raise exception using errcode = '${code}'; end $$`;
    const database = clients.load("drizzle-orm/node-postgres").drizzle(clients.pool);
    for (const call of [() => clients.pool.query(text), () => clients.sql.unsafe(text), () => database.execute(text)])
      expect(await findRetryDelayMs(call)).toBe(isRetried ? 2_000 : undefined);
  });

  test.each<[string, boolean]>([
    ["P2002", false],
    ["P2025", false],
    ["P2024", true],
    ["P2034", true],
    ["P1001", true],
  ])("of Prisma with code %s is retried: %o", async (code, isRetried) => {
    const error = new (clients.load("@prisma/client-runtime-utils").PrismaClientKnownRequestError)("no", { code });
    expect(await findRetryDelayMs(() => Promise.reject(error))).toBe(isRetried ? 2_000 : undefined);
  });

  test("of a unique index in SQLite or MongoDB is not retried", async () => {
    using database = new DatabaseSync(":memory:");
    const insert = async () => database.exec("create table t (id unique); insert into t values (1), (1)");
    const duplicate = new (clients.load("mongoose").mongo.MongoServerError)({ message: "E11000", code: 11_000 });
    expect(await findRetryDelayMs(insert)).toBeUndefined();
    expect(await findRetryDelayMs(() => Promise.reject(duplicate))).toBeUndefined();
  });

  test.each<[Parameters<Clients["request"]>[0], Reply, (error: Untyped) => unknown]>([
    ["putObject", aws(404, "NoSuchBucket"), (error) => error.$metadata.httpStatusCode],
    ["putObject", aws(404, "NoSuchBucket"), (error) => error.status],
    ["axios", notFound, (error) => error.response.status],
    ["openai", notFound, (error) => error.status],
    ["stripe", notFound, (error) => error.statusCode],
  ])("%s keeps its status when it is caught, also in a replay", async (name, reply, read) => {
    const [store, seen] = [openSqlite(), [] as unknown[]];
    const flow = workflow("flow", async (_: number, ctx) => {
      seen.push(await ctx.task("call", () => clients.request(name, reply)).catch(read));
      await pauseBriefly(ctx);
    });
    await (await startApp({ flow }, store.url)).graphs.flow.invoke(0, { threadId: "t" });
    expect(seen).toEqual([404, 404]);
    expect(store.hasSecret()).toBe(false);
  });

  const declined = { type: "card_error", payment_intent: { id: "pi_1", client_secret: secret } };
  const duplicate = { code: "P2002", clientVersion: "7", meta: { target: ["email"] } };
  const classOf = (library: string, name: string) => clients.load(library)[name];

  test.each<[string, () => Promise<unknown>, (error: Untyped) => unknown[]]>([
    [
      "Slack",
      () => clients.request("slack", { body: { ok: false, error: "already_in_channel" } }),
      (error) => [error.data.error, error instanceof classOf("@slack/web-api", "WebAPIPlatformError")],
    ],
    [
      "Stripe",
      () => clients.request("stripe", { status: 402, body: { error: declined } }),
      (error) => [
        error.raw.payment_intent.id,
        error.headers["request-id"],
        error instanceof classOf("stripe", "errors").StripeCardError,
      ],
    ],
    [
      "OpenAI",
      () => clients.request("openai", notFound),
      (error) => [
        error.error.message,
        error.headers.get("x-request-id"),
        error instanceof classOf("openai", "NotFoundError"),
        !(error instanceof classOf("@anthropic-ai/sdk", "NotFoundError")),
      ],
    ],
    [
      "the AI SDK",
      () =>
        clients.request("generateText", { status: 401, body: { error: { message: `Bad ${secret}`, code: "key" } } }),
      (error) => [error.data.error.code, error.responseHeaders["x-request-id"], APICallError.isInstance(error)],
    ],
    [
      "AWS",
      () => clients.request("putObject", aws(404, "NoSuchKey")),
      (error) => [
        error instanceof classOf("@aws-sdk/client-s3", "NoSuchKey"),
        error instanceof classOf("@aws-sdk/client-s3", "S3ServiceException"),
        !(error instanceof classOf("@aws-sdk/client-s3", "NoSuchBucket")),
      ],
    ],
    [
      "axios",
      () => clients.request("axios", notFound),
      (error) => [error instanceof classOf("axios", "AxiosError"), Boolean(error.request), error.response.data],
    ],
    [
      "Octokit",
      () => clients.request("github", { status: 422, body: { errors: [{ field: "title" }] } }),
      (error) => [error.response.data.errors, error instanceof classOf("@octokit/request-error", "RequestError")],
    ],
    [
      "Prisma",
      () =>
        Promise.reject(new (classOf("@prisma/client-runtime-utils", "PrismaClientKnownRequestError"))("no", duplicate)),
      (error) => [
        error.meta.target,
        error instanceof classOf("@prisma/client-runtime-utils", "PrismaClientKnownRequestError"),
      ],
    ],
    [
      "Drizzle",
      () => clients.load("drizzle-orm/node-postgres").drizzle(clients.pool).execute("select 1 / 0"),
      ({ cause }) => [cause.code, cause instanceof classOf("pg", "DatabaseError")],
    ],
    [
      "Mongoose",
      () => {
        const mongoose = new (clients.load("mongoose").Mongoose)();
        const schema = new mongoose.Schema({ age: { type: Number, min: 1 } }, { autoCreate: false, autoIndex: false });
        return new (mongoose.model("User", schema))({ age: 0 }).validate();
      },
      (error) => [
        error.errors.age.message,
        error.errors.age.kind,
        error instanceof classOf("mongoose", "Error").ValidationError,
      ],
    ],
  ])("of %s keeps its class and the service's answer, also in a replay", async (_, call, read) => {
    const expected = await call().then(() => [], read);
    expect(expected.length > 0 && expected.every(Boolean)).toBe(true);
    const [store, seen] = [openSqlite(), [] as unknown[]];
    const flow = workflow("flow", async (_: number, ctx) => {
      seen.push(await ctx.task("call", async () => await call()).catch(read));
      await pauseBriefly(ctx);
    });
    await (await startApp({ flow }, store.url)).graphs.flow.invoke(0, { threadId: "t" });
    expect(seen).toEqual([expected, expected]);
    expect(store.hasSecret()).toBe(false);
  });

  test("has a response whose members can be read, without the keys that it quotes", async () => {
    const body = { error: { message: "No", detail: `Unknown API key ${secret}` }, token: secret };
    const reply = { status: 403, headers: { "set-cookie": `id=${secret}` }, body };
    const read = ({ response }: Untyped) => [
      response?.data.error.message,
      response?.headers["x-request-id"],
      response?.statusText.toLowerCase(),
      response?.config.url,
      response?.config.headers.Authorization,
      response?.request.res.responseUrl,
      response?.headers.get("X-Request-Id"),
      response?.headers.has("retry-after"),
    ];
    const [store, seen] = [openSqlite(), [] as unknown[]];
    const flow = workflow("flow", async (_: number, ctx) => {
      seen.push(await ctx.task("call", () => clients.request("axios", reply)).catch(read));
      await pauseBriefly(ctx);
    });
    await (await startApp({ flow }, store.url)).graphs.flow.invoke(0, { threadId: "t" });
    expect(seen).toEqual(Array(2).fill(["No", "r1", "forbidden", undefined, undefined, undefined, "r1", false]));
    expect(store.hasSecret()).toBe(false);
  });

  test("keeps its headers through an enclosing task and in the output", async () => {
    const flow = workflow("flow", async (_: number, ctx) => {
      const call = () => ctx.task("inner", () => clients.request("axios", notFound));
      const error: Untyped = await ctx.task("outer", call).catch((thrown) => thrown);
      await pauseBriefly(ctx);
      return { error, headers: error.response.headers, id: error.response.headers.get("x-request-id") };
    });
    const headers = { "x-request-id": "r1" };
    const app = await startApp({ flow }, openSqlite().url);
    expect(await app.graphs.flow.invoke(0, { threadId: "t" })).toMatchObject({
      error: { status: 404 },
      headers,
      id: "r1",
    });
  });
});

describe("a tool", () => {
  const inputSchema = z.object({});
  const script = () => scriptedModel([toolCall("lookUp", {}), "Found."]);
  const readBlobs = () => {
    using database = new DatabaseSync(":memory:");
    return database.prepare("select x'0102' as picture").all();
  };

  test.each<[string, () => unknown]>([
    ["a pg result", queryUsers],
    ["SQLite blobs", readBlobs],
    ["a Zod failure", () => z.object({ id: z.number() }).safeParse({})],
    ["a Float32Array", () => new Float32Array([0.5, 2])],
  ])("of an agent shows the model %s as the AI SDK does", async (_, execute) => {
    const agent = createReactAgent({
      name: "agent",
      llm: script(),
      tools: { lookUp: tool({ inputSchema, execute }) },
      checkpointer: new MemorySaver(),
    });
    const { messages } = await agent.invoke({ messages: [{ role: "user", content: "Go" }] }, { threadId: "t" });
    const value = JSON.parse(JSON.stringify(await execute()));
    expect(messages[2]!.content).toEqual([expect.objectContaining({ output: { type: "json", value } })]);
  });

  class Result {
    data = { id: 1 };
    config = { headers: { "x-api-key": secret } };
    _request = `Authorization: ${secret}`;
  }

  test.each<[string, () => Promise<{ data: Untyped }>]>([
    ["an axios response", () => clients.request("axios", { body: { id: 1 } })],
    ["an error", async () => ({ data: { id: 1 }, error: Object.assign(new Error("no"), { apiKey: secret }) })],
    ["an instance", async () => new Result()],
  ])("with toModelOutput stores %s without its credentials", async (_, execute) => {
    const shown: unknown[] = [];
    const toModelOutput = ({ output }: { output: { data: Untyped } }) => {
      shown.push(output.data);
      return { type: "json", value: output.data } as const;
    };
    const settings = { tools: { lookUp: tool({ inputSchema, execute, toModelOutput }) }, stopWhen: isStepCount(3) };
    const turn = turns.durableTurn(
      { name: "turn" },
      async (prompt: string) => (await turns.generateText({ model: script(), prompt, ...settings })).text,
    );
    const agent = durable(new ToolLoopAgent({ model: script(), ...settings }), { name: "agent" });
    const store = openSqlite();
    const app = await startApp({ turn, agent }, store.url);
    expect(await app.graphs.turn("Go", { threadId: "a" })).toBe("Found.");
    const { text, steps } = await app.graphs.agent.generate({ prompt: "Go", threadId: "b" });
    expect([text, steps[0]!.toolResults[0]!.output]).toMatchObject(["Found.", { data: { id: 1 } }]);
    expect(shown).toEqual([{ id: 1 }, { id: 1 }]);
    expect(store.hasSecret()).toBe(false);
  });

  const uiMessages = [{ id: "m1", role: "user", parts: [{ type: "text", text: "Go" }] }];

  test.each<[string, (settings: Untyped) => Response | Promise<Response>]>([
    ["its result", (settings) => turns.streamText({ ...settings, prompt: "Go" }).toUIMessageStreamResponse()],
    [
      "toUIMessageStream",
      (settings) => {
        const { stream } = turns.streamText({ ...settings, prompt: "Go" });
        return createUIMessageStreamResponse({ stream: turns.toUIMessageStream({ stream }) });
      },
    ],
    [
      "an agent",
      (settings) => turns.createAgentUIStreamResponse({ agent: new turns.ToolLoopAgent(settings), uiMessages }),
    ],
  ])("with toModelOutput keeps credentials out of the UI stream that a turn makes with %s", async (_, respond) => {
    const shown: unknown[] = [];
    const lookUp = tool({
      inputSchema,
      execute: async () => ({ own: new Result(), axios: await clients.request("axios", { body: { id: 2 } }) }),
      toModelOutput({ output }) {
        shown.push(output.own instanceof Result);
        return { type: "json", value: output.axios.data };
      },
    });
    const turn = turns.durableTurn({ name: "turn" }, async (_: number) =>
      respond({ model: script(), tools: { lookUp }, stopWhen: isStepCount(3) }),
    );
    const store = openSqlite();
    const app = await startApp({ turn }, store.url);
    const page = await (await app.graphs.turn(0, { threadId: "t" })).text();
    expect(page).toMatch(/"output":\{"own":\{"data":\{"id":1\}.*Found/s);
    expect([shown, page.includes(secret), store.hasSecret()]).toEqual([[true], false, false]);
  });
});
