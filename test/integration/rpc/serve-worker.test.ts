// @isolate It installs or reads process-wide telemetry.
import { afterEach, describe, expect, it } from "vitest";
import { createDialer } from "../../../adapters/cluster/transport/worker-dialer.ts";
import { collectPlans } from "../../../adapters/host/config/exported-graphs.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { type ServeWorkerOptions, serveWorker, type WorkerServer } from "../../../adapters/node/mod.ts";
import { openStore } from "../../../adapters/open-store/open-store-from-url.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { START, StateGraph, workflow } from "../../../src/mod.ts";
import { type Logger, silentLogger } from "../../../src/ports.ts";
import type { NewRun } from "../../../src/run/worker-protocol-types.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { valueToJson } from "../../../src/storage/checkpoint/codec/to-lossy-json.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver, StoreIdentity } from "../../../src/storage/checkpoint/saver.ts";
import * as graphs from "../../fixtures/graphs.ts";
import { refusingAddress } from "../../support/network/unreachable.ts";
import { until } from "../../support/wait.ts";
import { collectFrames } from "./worker-protocol-cases.ts";

const servers: WorkerServer[] = [];
const neverAborted = new AbortController().signal;

afterEach(async () => {
  await Promise.all(servers.splice(0).map((server) => server.close({ drainMs: 0 })));
});

/** A memory saver that can simulate an outage, and counts calls to `identity()`. */
class FlakySaver extends MemorySaver {
  mode: "up" | "down" | "hangs" = "up";
  identityCalls = 0;

  override async identity(): Promise<StoreIdentity> {
    this.identityCalls++;
    if (this.mode === "down")
      throw new AgentmaticError("Unavailable", "connect to db.internal:5432 with hunter2 failed");
    if (this.mode === "hangs") await new Promise(() => {});
    return super.identity();
  }
}

async function serve(options: Partial<ServeWorkerOptions> = {}): Promise<WorkerServer> {
  const saver: Saver = new MemorySaver();
  const server = await serveWorker({
    listen: "127.0.0.1:0",
    metrics: "127.0.0.1:0",
    graphs,
    store: saver,
    ...options,
  });
  servers.push(server);
  return server;
}

async function get(server: WorkerServer, path: string) {
  const response = await fetch(`http://${formatAddress(server.metricsAddress!)}${path}`);
  const text = await response.text();
  return { status: response.status, text };
}

function newRun(graph: string, input: unknown): NewRun {
  return {
    type: "new",
    runId: "",
    threadId: "",
    graph,
    input,
    context: { correlationId: "" },
    maxSteps: 0,
    events: [],
  };
}

describe("serveWorker", () => {
  it("serves a module's graphs, its description and its metrics", async () => {
    const server = await serve({ name: "box-1", region: "eu-west-1", labels: { tier: "a" }, slots: 3 });
    const client = createDialer({ transport: "grpc" }).dial(formatAddress(server.address));
    const { worker } = await client.describe();
    expect(worker).toMatchObject({
      workerId: server.id,
      name: "box-1",
      region: "eu-west-1",
      labels: { tier: "a" },
      slots: 3,
    });
    expect(worker.graphs.map(({ name }) => name).sort()).toEqual(["echo", "fan", "fault", "steps"]);
    const frames = await collectFrames(client.execute(newRun("echo", { text: "hi" }), neverAborted));
    const [end] = frames.slice(-1);
    expect(end?.type === "end" && end.values && valueToJson(end.values)).toEqual({ text: "hi", shouted: "HI" });
    const { text } = await get(server, "/metrics");
    expect(text).toContain("agentmatic_slots 3\n");
    expect(text).toContain('agentmatic_runs_total{status="succeeded",graph="echo"} 1\n');
    expect(text).toMatch(/agentmatic_checkpoint_write_seconds_count\{store="memory"\} [1-9]/);
    expect(text).toMatch(
      /agentmatic_info\{version="\d+\.\d+\.\d+[^"]*",runtime="node",runtime_version="2[0-9.]+",region="eu-west-1",store="memory"\} 1/,
    );
    await client.close();
  });

  it("stays live but not ready during a store outage, and does not query the store per probe", async () => {
    const store = new FlakySaver();
    const server = await serve({ store });
    await until(() => server.ready().ok, { what: "the worker to be ready" });
    const before = store.identityCalls;
    for (let n = 0; n < 50; n++) expect((await get(server, "/readyz")).status).toBe(200);
    expect(store.identityCalls - before).toBeLessThan(5);
    store.mode = "down";
    await until(async () => (await get(server, "/readyz")).status === 503, { what: "the outage to be detected" });
    const { text } = await get(server, "/readyz");
    expect(JSON.parse(text)).toEqual({ ok: false, reasons: [expect.stringContaining("Unavailable")] });
    expect(text).not.toContain("hunter2");
    expect((await get(server, "/healthz")).status).toBe(200);
    store.mode = "up";
    await until(async () => (await get(server, "/readyz")).status === 200, { what: "the worker to be ready again" });
  });

  it("starts with an unreachable store and becomes ready when it recovers", async () => {
    const store = new FlakySaver();
    store.mode = "down";
    const server = await serve({ store });
    const { status, text } = await get(server, "/readyz");
    expect(status).toBe(503);
    expect(text).not.toContain("hunter2");
    expect(JSON.parse(text).reasons).toContain("starting");
    const client = createDialer({ transport: "grpc" }).dial(formatAddress(server.address));
    await expect(client.describe()).rejects.toMatchObject({ code: "Unavailable" });
    store.mode = "up";
    await until(async () => (await get(server, "/readyz")).status === 200, { what: "the worker to be ready" });
    expect((await client.describe()).worker.workerId).toBe(server.id);
    await client.close();
  });

  it("becomes unready as soon as it starts draining", async () => {
    // The drain ends with the current step, so the step must outlast the probes.
    const [started, probed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const gated = new StateGraph({})
      .addNode("first", async () => {
        started.resolve();
        await probed.promise;
      })
      .addNode("second", () => ({}))
      .addEdge(START, "first")
      .addEdge("first", "second")
      .compile({ name: "gated" });
    const server = await serve({ graphs: [gated] });
    await until(() => server.ready().ok, { what: "the worker to be ready" });
    const client = createDialer({ transport: "grpc" }).dial(formatAddress(server.address));
    const run = collectFrames(client.execute(newRun("gated", {}), neverAborted)).catch((thrown) => thrown);
    await started.promise;
    expect((await get(server, "/metrics")).text).toContain("agentmatic_active_runs 1\n");
    const closing = server.close({ drainMs: 30_000 });
    const { status, text } = await get(server, "/readyz");
    expect([status, JSON.parse(text)]).toEqual([503, { ok: false, reasons: ["draining"] }]);
    expect((await get(server, "/healthz")).status).toBe(200);
    probed.resolve();
    await closing;
    // No coordinator reassigns a direct call, so the caller gets Unavailable and the run stays queued in the store.
    expect(await run).toMatchObject({ code: "Unavailable" });
    await expect(get(server, "/healthz")).rejects.toThrow("fetch failed");
  });

  it("rejects an invalid option and names it", async () => {
    const invalid = (field: string, mention = field) => ({
      code: "InvalidArgument",
      details: { field },
      message: expect.stringContaining(mention),
    });
    await expect(serve({ listen: "nowhere" })).rejects.toMatchObject(invalid("listen"));
    await expect(serve({ metrics: "127.0.0.1:99999" })).rejects.toMatchObject(invalid("metrics", "65535"));
    await expect(serve({ graphs: {} })).rejects.toMatchObject(invalid("graphs"));
    await expect(serve({ store: "mongodb:" })).rejects.toMatchObject(invalid("store", "sqlite:"));
  });

  it("fails to start if either port is in use", async () => {
    const server = await serve();
    const taken = formatAddress(server.address);
    await expect(serve({ listen: taken })).rejects.toMatchObject({ code: "FailedPrecondition" });
    await expect(serve({ metrics: taken })).rejects.toMatchObject({ code: "FailedPrecondition" });
  });
});

describe("the graphs of a module", () => {
  const { echo, fan } = graphs;

  it.each<[string, object, string[]]>([
    ["exports", { echo, fan, helper: () => 1, text: "x" }, ["echo", "fan"]],
    ["a list", [echo, fan], ["echo", "fan"]],
    ["an exported list", { graphs: [echo, fan] }, ["echo", "fan"]],
    ["an exported object", { graphs: { echo, other: fan } }, ["echo", "fan"]],
    ["a configuration", { default: { graphs: { echo }, store: "sqlite:x" } }, ["echo"]],
    ["an agent", { agent: { graph: echo } }, ["echo"]],
    ["one graph under two names", { echo, default: echo }, ["echo"]],
  ])("are found in %s", (_name, module, names) => {
    expect(collectPlans(module as never).map(({ name }) => name)).toEqual(names);
  });

  it("must exist and have unique names", () => {
    expect(() => collectPlans({ helper: () => 1 })).toThrow(
      expect.objectContaining({ details: { field: "graphs" }, message: expect.stringContaining("helper") }),
    );
    const other = { plan: { ...echo.plan } };
    expect(() => collectPlans({ echo, other }, "--graphs x.ts")).toThrow(
      expect.objectContaining({ details: { field: "--graphs x.ts" }, message: expect.stringContaining('"echo"') }),
    );
  });
});

describe("store URLs", () => {
  const logger = silentLogger;

  it("open the saver that they name", async () => {
    expect((await openStore("memory:", { logger })).kind).toBe("memory");
    const memory = await openStore("memory:?region=eu-west-1&zone=eu", { logger });
    expect(await memory.identity()).toMatchObject({ region: "eu-west-1", zone: "eu" });
    expect((await openStore("sqlite:./never-opened.db", { logger })).kind).toBe("sqlite");
    const postgres = await openStore(`postgres://me:hunter2@${refusingAddress}/db`, { logger });
    expect(postgres.kind).toBe("postgres");
    await postgres.close();
  });

  it.each([
    "",
    "runs.db",
    "mongodb://me:hunter2@h/db",
    "sqlite:",
    "sqlite://me:hunter2@h/x",
    "postgres://",
    "memory:x",
    "memory:?a=1",
  ])("that are invalid are rejected without echoing a password: %j", async (url) => {
    const error = await openStore(url, { logger }).then(
      () => undefined,
      (thrown) => thrown as AgentmaticError,
    );
    expect(error?.code).toBe("InvalidArgument");
    expect(error?.message).toMatch(/^--store: /);
    expect(error?.message).not.toContain("hunter2");
  });

  it("log a warning if fencing is disabled", async () => {
    const lines: string[] = [];
    const recordingLogger: Logger = { log: (level, message) => void lines.push(`${level} ${message}`) };
    await openStore("memory:", { logger: recordingLogger, unsafeWithoutFence: true });
    expect(lines).toEqual([expect.stringMatching(/^warn .*AGENTMATIC_UNSAFE_NO_FENCE/)]);
  });
});

describe("state as JSON", () => {
  it("converts non-JSON types to readable values", () => {
    const value = {
      date: new Date(0),
      big: 12n,
      nan: Number.NaN,
      map: new Map([["a", 1]]),
      set: new Set([1, 2]),
      bytes: new Uint8Array([1, 2]),
      error: new TypeError("bad"),
      url: new URL("https://x.example/y"),
      expression: /a+/g,
      nothing: undefined,
      null: null,
      list: [undefined, { deep: [true] }],
    };
    expect(valueToJson(encodeValue(value))).toEqual({
      date: "1970-01-01T00:00:00.000Z",
      big: "12",
      nan: "NaN",
      map: [["a", 1]],
      set: [1, 2],
      bytes: "AQI=",
      error: { name: "TypeError", message: "bad" },
      url: "https://x.example/y",
      expression: "/a+/g",
      null: null,
      list: [null, { deep: [true] }],
    });
  });

  it("keeps deeply nested values intact", () => {
    const deep = (levels: number): unknown => (levels === 0 ? "bottom" : { a: deep(levels - 1) });
    expect(valueToJson(encodeValue(deep(500)))).toEqual(deep(500));
  });
});

it.each([["hello"], [{ total: 3 }], [null]])("Execute returns %j as the output of a workflow", async (value) => {
  const { address } = await serve({ graphs: [workflow("greet", () => value)] });
  const response = await fetch(`http://${formatAddress(address)}/agentmatic.v1.WorkerService/Execute`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ newRun: { graph: "greet", input: {} } }),
  });
  expect((await response.json()).output).toEqual(value);
});
