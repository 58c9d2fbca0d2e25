// @isolate It installs process-wide telemetry.
/** The errors of real libraries quote rows and responses. The application's own code gets all of that, and the readers of a run none. */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { inspect } from "node:util";
import { trace } from "@opentelemetry/api";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { ToolLoopAgent, tool, wrapLanguageModel } from "ai";
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { findLifecycle } from "../../../adapters/app/app-lifecycle.ts";
import {
  ClusterConfig,
  connectRuns,
  langGraphFetch,
  parseTokens,
  type RunsApi,
  serveRuns,
  tokenAccess,
} from "../../../adapters/cluster/mod.ts";
import { startTelemetry } from "../../../adapters/host/telemetry/telemetry.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { connectGraph, workflow } from "../../../src/mod.ts";
import type { Logger } from "../../../src/ports.ts";
import { durable } from "../../../src/sdk/ai-sdk/mod.ts";
import { decodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { collect } from "../../support/collect.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { startRecordingServer } from "../../support/network/recording-server.ts";
import { pauseBriefly } from "../../support/pause-briefly.ts";
import { run as runCommand } from "../../support/process.ts";
import { createReplica } from "../../support/replica.ts";
import { until } from "../../support/wait.ts";
import { type Clients, openClients, type Untyped } from "./real-clients.ts";

const hash = "argon-of-ada";
const insert = "insert into users values ($1, null)";
const exporter = new InMemorySpanExporter();
let clients: Clients;

beforeAll(async () => {
  clients = await openClients();
  await clients.pool.query("create table users (password_hash text, name text not null)");
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
  await startTelemetry({ content: "full" });
}, 300_000);
beforeEach(() => exporter.reset());
afterAll(() => clients.close());

const failures = {
  pg: () => clients.pool.query(insert, [hash]),
  "postgres.js": () => clients.sql.unsafe(insert, [hash]),
  drizzle() {
    const { sql } = clients.load("drizzle-orm");
    const db = clients.load("drizzle-orm/node-postgres").drizzle(clients.pool);
    return db.execute(sql`insert into users values (${hash}, null)`);
  },
  prisma() {
    const call = `{\n  data: {\n    passwordHash: "${hash}",\n+   name: String\n  }\n}`;
    const text = `\nInvalid \`prisma.user.create()\` invocation:\n\n${call}\n\nArgument \`name\` is missing.`;
    throw new (clients.load("@prisma/client-runtime-utils").PrismaClientValidationError)(text, { clientVersion: "7" });
  },
  axios: () => clients.request("axios", { status: 422, body: { row: hash } }),
  "AI SDK": () => clients.request("generateText", { status: 400, body: { error: { message: "Refused" }, row: hash } }),
  "a cause": () =>
    failures.drizzle().catch((cause: Error) => Promise.reject(new Error(`No user: ${cause.message}`, { cause }))),
  "an aggregate": (): Promise<unknown> => Promise.any([failures.pg(), failures.drizzle()]),
  "a plain object": () => Promise.reject({ message: "Refused", details: `Failing row contains (${hash})` }),
};
type Failure = keyof typeof failures;

const hasHash = (value: unknown) =>
  inspect(value, { showHidden: true, depth: null, maxArrayLength: null, maxStringLength: null }).includes(hash);
const rejectionOf = (promise: Promise<unknown>) => promise.catch((thrown: unknown) => thrown);

function defineGraphs() {
  const cleanups: unknown[] = [];
  const signUp = workflow(
    { name: "sign-up", cleanup: (_name, { error }) => void cleanups.push(error) },
    async (name: Failure, ctx) => {
      const error = await rejectionOf(ctx.task("insert", async () => void (await failures[name]())));
      if (error instanceof Error) ctx.log.warn("Failed to insert", { error });
      await pauseBriefly(ctx);
      throw error;
    },
  );
  const parent = workflow("parent", async (name: Failure, ctx) =>
    hasHash(await rejectionOf(ctx.runChild(signUp, name))),
  );
  const direct = workflow("direct", (name: Failure, ctx) => ctx.task("insert", () => failures[name]()));
  const settle = workflow("settle", (_: number, ctx) => Promise.allSettled([ctx.task("insert", failures.pg)]));
  const tools = { insert: tool({ inputSchema: z.object({}), execute: failures.pg }) };
  const script = scriptedModel([toolCall("insert", {})]);
  const refuse = () => (script.calls.length === 0 ? undefined : failures["AI SDK"]());
  const model = wrapLanguageModel({
    model: script,
    middleware: { transformParams: async ({ params }) => (await refuse()) ?? params },
  });
  const agent = durable(new ToolLoopAgent({ model, tools }), { name: "agent" });
  return { graphs: { signUp, parent, direct, settle, agent }, cleanups };
}

const tokens = {
  backend: "backend-0123456789abcdef",
  reader: "reader-0123456789abcdef",
  acme: "acme-0123456789abcdef",
};
const access = tokenAccess(
  parseTokens(`backend ${tokens.backend} read,run\nreader ${tokens.reader} read\nacme ${tokens.acme} read,run acme`),
);

async function deploy(topology: "in-process" | "workers" | "peers") {
  const folder = mkdtempSync(join(tmpdir(), "error-readers-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const { graphs, cleanups } = defineGraphs();
  const [store, logs] = [`sqlite:${join(folder, "runs.db")}`, [] as unknown[]];
  const logger: Logger = { log: (...line) => void logs.push(line) };
  const receiver = await startRecordingServer();
  onTestFinished(async () => await receiver[Symbol.asyncDispose]());
  const webhooks = { secret: `whsec_${btoa("0123456789abcdef".repeat(2))}`, hosts: [receiver.host] };
  const addresses = await freeAddresses(1);
  if (topology !== "in-process") {
    const peer = topology === "peers" && { peer: { peers: addresses, consensus: "store" as const } };
    const worker = await serveWorker({ graphs, store, listen: addresses[0]!, ...peer });
    onTestFinished(() => worker.close({ drainMs: 0 }));
  }
  const startReplica = async () => {
    const placement = {
      "in-process": () => ({ webhooks, logErrors: true }),
      workers: () => ({ cluster: new ClusterConfig({ topology: "coordinator-worker", workers: addresses }) }),
      peers: () => ({ cluster: new ClusterConfig({ topology: "p2p", peers: addresses, consensus: "store" }) }),
    }[topology]();
    const app = createReplica({ graphs, store, logger, ...placement });
    onTestFinished(() => app.close({ drainMs: 0 }));
    await app.start();
    return app;
  };
  return { app: await startReplica(), startReplica, store, logs, receiver, cleanups };
}

async function readEverything(runs: Required<RunsApi>, runId: string): Promise<Record<string, unknown>> {
  const { threadId } = await runs.get(runId);
  return {
    get: await runs.get(runId),
    wait: await runs.wait(runId),
    encodedWait: await runs.wait(runId, { encoded: true }),
    join: await collect(runs.join(runId, { events: ["tasks", "updates", "values", "custom", "checkpoints"] })),
    list: await runs.list(),
    search: await runs.searchRuns({}),
    stats: await runs.getStats({}),
    state: await runs.getState({ threadId }),
    history: await runs.getHistory({ threadId }),
    thread: await runs.getThread({ threadId }),
    timeline: await runs.getTimeline({ runId }),
    tasks: await runs.listTasks({ runId }),
    log: await runs.getLog({ runId }),
    children: await runs.listChildren({ runId }),
    retry: await rejectionOf(runs.previewRetry(runId, {})),
  };
}

const readSpans = () =>
  exporter.getFinishedSpans().map(({ attributes, events, status }) => ({ attributes, events, status }));
const listLeaks = (views: Record<string, unknown>) => Object.keys(views).filter((name) => hasHash(views[name]));

describe.each(["in-process", "workers", "peers"] as const)("%s", (topology) => {
  const names = topology === "in-process" ? (Object.keys(failures) as Failure[]) : (["pg", "drizzle"] as const);
  test.each(names)("only the application's own code gets all of the error of %s", async (name) => {
    const { app, startReplica, logs, cleanups } = await deploy(topology);
    const run = await app.graphs.signUp.submit(name);
    const own = {
      result: await rejectionOf(run.result()),
      invoke: await rejectionOf(app.graphs.direct.invoke(name, { threadId: "d", runId: "d" })),
      replica: await rejectionOf((await startReplica()).graphs.signUp.run(run.id).result()),
      cleanup: cleanups[0],
    };
    expect(listLeaks(own)).toEqual(Object.keys(own));
    expect(await app.graphs.parent.invoke(name, { threadId: "p", runId: "p" })).toBe(true);

    for (const runId of [run.id, "d", "p"]) expect(listLeaks(await readEverything(app.runs, runId))).toEqual([]);
    const chunks: unknown[] = [];
    const stream = async () => {
      for await (const chunk of app.graphs.direct.stream(name, { threadId: "s", streamMode: ["tasks", "debug"] }))
        chunks.push(chunk);
    };
    expect(hasHash(await rejectionOf(stream()))).toBe(true);
    const views = {
      get: await run.get(),
      watch: await collect(run.watch()),
      state: await app.graphs.direct.getState({ threadId: "d" }),
      history: await collect(app.graphs.direct.getStateHistory({ threadId: "d" })),
      spans: readSpans(),
      chunks,
      logs,
    };
    expect(listLeaks(views)).toEqual([]);
    expect(JSON.stringify(views.spans).includes("exception.message")).toBe(true);
  });
});

test("the backend's copy of an error has the whole message, and readers get the safe fields", async () => {
  const { app } = await deploy("in-process");
  const original: Untyped = await rejectionOf(failures.drizzle());
  const error: Untyped = await rejectionOf(app.graphs.direct.invoke("drizzle", { threadId: "d", runId: "d" }));
  expect(error.cause).toMatchObject({
    message: original.message,
    params: [hash],
    cause: { detail: original.cause.detail },
  });
  const stack = expect.stringContaining("\n    at ");
  expect((await app.runs.get("d")).error?.cause).toEqual({
    name: "Error",
    message: `Failed query: ${insert}\nparams: [values omitted]`,
    stack,
    cause: { name: "error", message: original.cause.message, code: "23502", stack },
  });
});

test("an error in an output is whole only for the backend", async () => {
  const { app } = await deploy("in-process");
  expect(hasHash(await app.graphs.settle.invoke(0, { threadId: "t", runId: "t" }))).toBe(true);
  const views = await readEverything(app.runs, "t");
  expect(listLeaks(views)).toEqual([]);
  expect((await app.runs.wait("t")).output).toEqual([
    { status: "rejected", reason: { name: "error", message: expect.stringContaining("not-null"), code: "23502" } },
  ]);
});

test("a durable agent's events and state show readers only the safe fields of its tools' and model's errors", async () => {
  const { app } = await deploy("workers");
  const parts: unknown[] = [];
  for await (const part of (await app.graphs.agent.stream({ prompt: "Go", threadId: "a" })).fullStream)
    if (hasHash(part)) parts.push(part.type);
  expect(parts).toEqual(["tool-error", "error"]);
  const { runs } = await app.runs.list();
  const views = await readEverything(app.runs, runs[0]!.runId);
  expect(listLeaks({ ...views, spans: readSpans() })).toEqual([]);
});

test.each([
  ["settle", ["join", "wait", "state", "history"]],
  ["agent", ["join", "wait"]],
] as const)("only the backend's token gets the errors of %s whole in the state codec", async (graph, withErrors) => {
  const { app } = await deploy("in-process");
  const [runId, threadId, context] = ["r", "t", { tenant: "acme" }];
  await app.runs.submit({ graph, input: graph === "agent" ? "Go" : 0, runId, threadId, context });
  await app.runs.wait(runId);
  const { served } = findLifecycle(app)!.connection!;
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: served, access });
  onTestFinished(() => server.close());
  const address = `127.0.0.1:${server.address.port}`;
  const readWith = async (token: string) => {
    await using runs = connectRuns(address, { token });
    const frames = await collect(runs.join(runId, { events: ["updates", "values"], encoded: true }));
    const { values } = (await runs.wait(runId, { encoded: true })).encoded!;
    const client = await connectGraph(graph, { url: `http://${address}`, token });
    return {
      join: frames
        .map((frame) => (frame.type === "end" ? frame.encoded?.values : frame.encoded))
        .map((bytes) => bytes && decodeValue(bytes)),
      wait: values && decodeValue(values),
      state: await client.getState({ threadId }),
      history: await collect(client.getStateHistory({ threadId })),
    };
  };
  expect(listLeaks(await readWith(tokens.backend))).toEqual(withErrors);
  for (const token of [tokens.reader, tokens.acme]) {
    const views = await readWith(token);
    expect(listLeaks(views)).toEqual([]);
    for (const name of withErrors) expect(inspect(views[name], { depth: null })).toContain("23502");
  }
});

test("no protocol, command or webhook shows a reader the row", { timeout: 120_000 }, async () => {
  const { app, store, receiver } = await deploy("in-process");
  const [runId, threadId] = [crypto.randomUUID(), crypto.randomUUID()];
  await app.runs.submit({ graph: "direct", input: "drizzle", runId, threadId, webhook: receiver.url });
  await until(() => receiver.requests.length > 0, { what: "the webhook" });
  const { served } = findLifecycle(app)!.connection!;
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: served, access });
  onTestFinished(() => server.close());
  const address = `127.0.0.1:${server.address.port}`;
  await using grpc = connectRuns(address, { token: tokens.backend });
  expect(listLeaks(await readEverything(grpc, runId))).toEqual([]);

  const langGraph = langGraphFetch(served, { graphs: [app.graphs.direct], access });
  const read = async (handle: (request: Request) => Promise<Response>, path: string) => {
    const headers = { authorization: `Bearer ${tokens.backend}` };
    return await (await handle(new Request(`http://localhost${path}`, { headers }))).text();
  };
  const command = [
    join(import.meta.dirname, "../../../bin/agentmatic.ts"),
    "runs",
    "show",
    runId,
    "--store",
    store,
    "--json",
  ];
  const texts = {
    webhook: receiver.requests[0]!.body,
    run: await read(app.handler({ access }), `/runs/${runId}`),
    events: await read(app.handler({ access }), `/runs/${runId}/events`),
    langGraphJoin: await read(langGraph, `/threads/${threadId}/runs/${runId}/join`),
    command: (await runCommand(process.execPath, command)).output,
  };
  expect(listLeaks(texts)).toEqual([]);
  for (const text of Object.values(texts)) expect(text).toContain("Failed query");

  const resultWith = async (token: string) => {
    const graph = await connectGraph("direct", { url: `http://${address}`, token });
    return await rejectionOf(graph.run(runId).result());
  };
  const results = { backend: await resultWith(tokens.backend), reader: await resultWith(tokens.reader) };
  expect(listLeaks(results)).toEqual(["backend"]);
  expect(results.reader).toMatchObject({ code: "NodeFailed", cause: { cause: { code: "23502" } } });
});
