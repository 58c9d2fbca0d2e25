/** Standard gRPC health checks and reflection, tested with third-party clients: grpc-js and buf curl. */
import { join } from "node:path";
import * as grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import { afterEach, describe, expect, it } from "vitest";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker, type WorkerServer } from "../../../../adapters/node/mod.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { StoreIdentity } from "../../../../src/storage/checkpoint/saver.ts";
import * as graphs from "../../../fixtures/graphs.ts";
import { run } from "../../../support/process.ts";
import { until } from "../../../support/wait.ts";

const root = join(import.meta.dirname, "../../../..");
const workerService = "agentmatic.v1.WorkerService";
const cleanups: (() => unknown)[] = [];

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

class FlakyStore extends MemorySaver {
  down = false;

  override async identity(): Promise<StoreIdentity> {
    if (this.down) throw new AgentmaticError("Unavailable", "gone");
    return super.identity();
  }
}

async function serve(store = new FlakyStore()): Promise<WorkerServer> {
  const server = await serveWorker({ listen: "127.0.0.1:0", graphs, store });
  cleanups.push(() => server.close({ drainMs: 0 }));
  return server;
}

/** Creates a grpc-js client from the proto file alone. */
function createStub(server: WorkerServer, file: string, name: string, options: grpc.ClientOptions = {}) {
  const definition = loadSync(file, { includeDirs: [join(root, "proto")], enums: String });
  const path = name.split(".");
  // biome-ignore lint/suspicious/noExplicitAny: proto-loader creates its classes at run time
  const Service: any = path.reduce((at: any, part) => at[part], grpc.loadPackageDefinition(definition));
  const stub = new Service(formatAddress(server.address), grpc.credentials.createInsecure(), options);
  cleanups.push(() => stub.close());
  return stub;
}

/** Resolves to the response, or to `{ code }` if the call fails. */
function callUnary(
  stub: ReturnType<typeof createStub>,
  method: string,
  request: object,
): Promise<Record<string, unknown>> {
  return new Promise((resolve) => {
    stub[method](request, (error: grpc.ServiceError | null, response: Record<string, unknown>) =>
      resolve(error ? { code: error.code } : response),
    );
  });
}

describe("health", () => {
  const health = (server: WorkerServer) => createStub(server, "grpc/health/v1/health.proto", "grpc.health.v1.Health");

  it("is reported for the server and for each service", async () => {
    const server = await serve();
    const stub = health(server);
    await until(() => server.ready().ok, { what: "the worker to be ready" });
    for (const service of ["", workerService, "grpc.health.v1.Health"]) {
      expect(await callUnary(stub, "check", { service }), service).toEqual({ status: "SERVING" });
    }
    expect(await callUnary(stub, "check", { service: "agentmatic.v1.Nobody" })).toEqual({
      code: grpc.status.NOT_FOUND,
    });
  });

  it("reports store outages and draining to a watcher", async () => {
    const store = new FlakyStore();
    const server = await serve(store);
    const seen: string[] = [];
    const stub = health(server);
    const watch = stub.watch({ service: workerService });
    watch.on("data", ({ status }: { status: string }) => seen.push(status));
    watch.on("error", () => seen.push("over"));
    const waitForStatus = (status: string) =>
      until(() => seen.at(-1) === status, { what: `${status} after ${seen.join()}` });
    await waitForStatus("SERVING");
    store.down = true;
    await waitForStatus("NOT_SERVING");
    store.down = false;
    await waitForStatus("SERVING");
    const unknown: string[] = [];
    stub
      .watch({ service: "nobody" })
      .on("data", ({ status }: { status: string }) => unknown.push(status))
      .on("error", () => {});
    await until(() => unknown.length === 1, { what: "the status of an unknown service" });
    expect(unknown).toEqual(["SERVICE_UNKNOWN"]);
    await server.close({ drainMs: 0 });
    await waitForStatus("over");
    expect(seen.filter((status, index) => status !== seen[index - 1]).slice(-2)).toEqual(["NOT_SERVING", "over"]);
  });
});

describe("reflection", () => {
  const curl = async (server: WorkerServer, ...args: readonly string[]) => {
    const buf = join(root, "node_modules", ".bin", "buf");
    const flags = ["curl", "--http2-prior-knowledge", "--protocol", "grpc", ...args];
    const url = `http://${formatAddress(server.address)}`;
    const target = args.includes("--list-services") ? url : `${url}/${workerService}/Execute`;
    const { code, output } = await run(buf, [...flags, target]);
    expect(output, `exit code ${code}`).toSatisfy(() => code === 0);
    return output;
  };

  it.each(["grpc-v1", "grpc-v1alpha"])("%s lets buf curl list and call services", async (protocol) => {
    const server = await serve();
    const services = await curl(server, "--reflect-protocol", protocol, "--list-services");
    expect(services.trim().split("\n").sort()).toEqual([
      workerService,
      "grpc.health.v1.Health",
      "grpc.reflection.v1.ServerReflection",
      "grpc.reflection.v1alpha.ServerReflection",
    ]);
    const request = { newRun: { graph: "echo", input: { text: "hi" } } };
    const output = await curl(server, "--reflect-protocol", protocol, "--data", JSON.stringify(request));
    expect(JSON.parse(output)).toMatchObject({ output: { shouted: "HI" } });
  });
});

describe("a grpc-js client", () => {
  const file = "agentmatic/v1/worker.proto";

  it("can compress its requests", async () => {
    const server = await serve();
    const stub = createStub(server, file, workerService, {
      "grpc.default_compression_algorithm": grpc.compressionAlgorithms.gzip,
    });
    const input = { structValue: { fields: { text: { stringValue: "x".repeat(100_000) } } } };
    expect(await callUnary(stub, "execute", { newRun: { graph: "echo", input } })).toMatchObject({
      end: { status: "RUN_STATUS_SUCCEEDED" },
    });
  });

  it("is disconnected by a draining worker, but its in-flight call completes", async () => {
    const saver = new FlakyStore();
    const server = await serve(saver);
    const stub = createStub(server, file, workerService);
    await callUnary(stub, "describe", {});
    const channel = stub.getChannel() as grpc.ChannelInterface;
    expect(channel.getConnectivityState(false)).toBe(grpc.connectivityState.READY);
    const disconnected = new Promise<void>((resolve) => {
      channel.watchConnectivityState(grpc.connectivityState.READY, Date.now() + 10_000, () => resolve());
    });
    const input = { structValue: { fields: { steps: { numberValue: 1 }, stepMs: { numberValue: 1_500 } } } };
    let ended = false;
    const slow = callUnary(stub, "execute", { newRun: { runId: "slow", graph: "steps", input } }).finally(() => {
      ended = true;
    });
    await until(() => saver.getRun("slow"), { what: "the run to begin" });
    const closed = server.close({ drainMs: 5_000 });
    await disconnected;
    expect(ended).toBe(false);
    expect(channel.getConnectivityState(false)).not.toBe(grpc.connectivityState.READY);
    expect(await slow).toMatchObject({ end: { status: "RUN_STATUS_SUCCEEDED" } });
    await closed;
  });
});
