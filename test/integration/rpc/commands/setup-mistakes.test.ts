/** First-day mistakes against a real worker: errors, logs and commands must name the cause. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import {
  ClusterConfig,
  type ClusterOptions,
  connectRuns,
  parseTokens,
  serveRuns,
  tokenAccess,
} from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { inspectSetup } from "../../../../bin/commands/doctor/inspect-setup.ts";
import { Annotation, MemorySaver, type Saver, START, StateGraph } from "../../../../src/mod.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { bundled } from "../../../support/bundle.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { freeAddresses } from "../../../support/free-port.ts";
import { certificate } from "../../../support/network/tls.ts";
import { run } from "../../../support/process.ts";
import { until } from "../../../support/wait.ts";

const token = "t".repeat(32);
const readToken = "r".repeat(32);
const builder = new StateGraph({ text: Annotation<string>() })
  .addNode("bill", () => {
    throw Object.assign(new RangeError("no credit", { cause: new TypeError("declined") }), { status: 402 });
  })
  .addEdge(START, "bill");
const thisFile = /setup-mistakes\.test\.ts:\d+/;

let folder: string;
let worker: Awaited<ReturnType<typeof serveWorker>>;
let address: string;
const storeUrl = (name: string) => `sqlite://${folder}/${name}.db`;
const cli = (...args: string[]) =>
  run(process.execPath, [bundled("bin/agentmatic.ts"), ...args], {
    env: { AGENTMATIC_TOKEN: token },
  });

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-mistakes-"));
  const access = tokenAccess(parseTokens(`app ${token} read,run,work\nviewer ${readToken} read\n`));
  const graphs = [builder.compile({ name: "g" })];
  worker = await serveWorker({
    listen: "127.0.0.1:0",
    graphs,
    store: storeUrl("shared"),
    access,
    region: "eu-west-1a\n",
  });
  address = formatAddress(worker.address);
  await until(() => worker.ready().ok, { what: "the worker to be ready" });
  await using other = SqliteSaver.fromUrl(storeUrl("other"));
  await other.setup();
});

afterAll(async () => {
  await worker.close({ drainMs: 0 });
  await rm(folder, { recursive: true, force: true });
});

function application(store: string, options: Partial<ClusterOptions>) {
  const checkpointer: Saver = store === "memory" ? new MemorySaver() : SqliteSaver.fromUrl(storeUrl(store));
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [address], ...options });
  onTestFinished(async () => {
    await cluster.close();
    await checkpointer.close();
  });
  return {
    graph: builder.compile({ name: "g", checkpointer, cluster }),
    coordinator: cluster.coordinator(checkpointer),
  };
}

test.each([
  ["another store", "other", { token }, "FailedPrecondition"],
  ["a MemorySaver", "memory", { token }, "FailedPrecondition"],
  ["no token", "shared", {}, "Unauthenticated"],
  ["a wrong token", "shared", { token: "w".repeat(32) }, "Unauthenticated"],
  ["a read-only token", "shared", { token: readToken }, "PermissionDenied"],
])("invoke with %s fails without needing a timeout", async (_name, store, options, connectionError) => {
  const { graph } = application(store, { ...options, logger: silentLogger });
  await expect(graph.invoke({}, { threadId: crypto.randomUUID() })).rejects.toMatchObject({
    code: "FailedPrecondition",
    details: { connectionError },
  });
});

test("invoke fails if the worker's certificate is not trusted", async () => {
  const graphs = [builder.compile({ name: "g" })];
  const secure = await serveWorker({ listen: "127.0.0.1:0", graphs, store: "memory:", tls: certificate.worker });
  onTestFinished(() => secure.close({ drainMs: 0 }));
  const { graph } = application("memory", {
    workers: [`https://${formatAddress(secure.address)}`],
    logger: silentLogger,
  });
  await expect(graph.invoke({}, { threadId: "tls" })).rejects.toMatchObject({
    code: "FailedPrecondition",
    details: { connectionError: "Unavailable" },
  });
});

test("an unreachable worker is logged by default and named in the timeout error", async () => {
  const stderr = vi.spyOn(console, "error").mockImplementation(() => {});
  onTestFinished(() => stderr.mockRestore());
  const workers = await freeAddresses(1);
  const { graph, coordinator } = application("other", { workers });
  await coordinator.connect();
  await until(() => stderr.mock.calls.join().includes(workers[0]!), { what: "the warning" });
  await expect(graph.invoke({}, { threadId: "down", timeout: 50 })).rejects.toMatchObject({
    code: "DeadlineExceeded",
    details: { waiting: "no-worker" },
    message: expect.stringContaining("ECONNREFUSED"),
  });
});

test("a node's error reaches invoke and runs show with its source line and causes", async () => {
  const { graph, coordinator } = application("shared", { token });
  const error = await graph.invoke({}, { threadId: "bill", runId: "bill" }).catch((thrown) => thrown);
  expect(error.stack.split("\n")[1]).toMatch(thisFile);
  expect(error.cause).toMatchObject({
    name: "RangeError",
    message: "no credit",
    status: 402,
    stack: expect.stringMatching(thisFile),
  });
  expect(error.cause.cause).toMatchObject({ name: "TypeError", message: "declined" });

  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
  onTestFinished(() => server.close());
  expect((await cli("runs", "show", "bill", "--server", formatAddress(server.address))).output).toMatch(thisFile);
  const checks = await inspectSetup({ store: storeUrl("other"), server: formatAddress(server.address) });
  expect(checks.filter(({ status }) => status === "failed")).toMatchObject([{ area: "store" }]);
}, 60_000);

test("doctor passes a working set-up and warns about an availability zone", async () => {
  const { code, output } = await cli("doctor", "--store", storeUrl("shared"), "--workers", address);
  expect(code, output).toBe(0);
  expect(output).toMatch(/warning +regions .*"eu-west-1"/);
}, 60_000);

test.each([
  ["store", "other", token],
  ["store", "missing", token],
  ["credentials", "shared", readToken],
  ["workers", "shared", token],
])("doctor fails the %s check (%s store)", async (area, store, sentToken) => {
  vi.stubEnv("AGENTMATIC_TOKEN", sentToken);
  onTestFinished(() => void vi.unstubAllEnvs());
  const workers = area === "workers" ? (await freeAddresses(1))[0]! : address;
  const checks = await inspectSetup({ store: storeUrl(store), workers });
  expect(checks.filter(({ status }) => status === "failed")).toMatchObject([{ area }]);
});

test("set-region changes a store only with --yes", async () => {
  await using before = SqliteSaver.fromUrl(storeUrl("late"));
  await before.setup();
  expect((await cli("residency", "set-region", "ams", "--store", storeUrl("late"))).code).not.toBe(0);
  expect((await cli("residency", "set-region", "fra", "--yes", "--store", storeUrl("late"))).code).toBe(0);
  await using after = SqliteSaver.fromUrl(storeUrl("late"));
  expect(await after.identity()).toMatchObject({ region: "fra" });
}, 60_000);

test.each(["grpc", "grpc-web", "connect"] as const)(
  "a worker's port says where the runs API is, over %s",
  async (transport) => {
    const refusal = errorWith("Unsupported", { reason: "worker-port" }, "app.handler()", "agentmatic serve");
    for (const credentials of [{}, { token }]) {
      await using runs = connectRuns(address, { transport, ...credentials });
      await expect(runs.submit({ graph: "g" })).rejects.toThrow(refusal);
      await expect(collect(runs.join("r"))).rejects.toThrow(refusal);
    }
  },
);

test("a worker's port says so to the HTTP API too, and does not report RunService as healthy", async () => {
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  const post = (path: string, body: object) =>
    fetch(`http://${address}${path}`, { method: "POST", headers, body: JSON.stringify(body) });
  expect(await (await post("/runs", { graph: "g" })).json()).toMatchObject({
    error: { details: { reason: "worker-port" } },
  });
  expect((await post("/other", {})).status).toBe(404);
  const health = await post("/grpc.health.v1.Health/Check", { service: "agentmatic.v1.RunService" });
  expect(await health.json()).toMatchObject({ code: "not_found" });
});

test.each([
  { residency: "eu", region: "us-east-1" },
  { residency: "eu", region: "eu-west-2" },
  { residency: "eu", region: "frankfurt-2" },
  { residency: ["eu-west-1", "ch"], region: "eu-central-1" },
  { residency: "eu" },
])("a worker outside its own rule does not start: %j", async (location) => {
  const graphs = [builder.compile({ name: "g" })];
  await expect(serveWorker({ listen: "127.0.0.1:0", graphs, store: "memory:", ...location })).rejects.toThrow(
    invalidField("region", "AGENTMATIC_REGION"),
  );
});

test.each([
  { residency: "eu", region: "EU-West-1" },
  { residency: "eu", region: "eu" },
  { residency: "eu", region: "frankfurt-2", zones: { eu: ["frankfurt-2"] } },
  { region: "us-east-1" },
])("a worker inside its own rule starts, whatever the rules of its graphs: %j", async (location) => {
  const graphs = [builder.compile({ name: "g", residency: "eu" })];
  const started = await serveWorker({ listen: "127.0.0.1:0", graphs, store: "memory:", ...location });
  onTestFinished(() => started.close({ drainMs: 0 }));
  await expect.poll(() => started.ready().ok).toBe(true);
});
