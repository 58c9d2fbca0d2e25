/** Smoke-tests a worker on each runtime: protocols, probes, SQLite and hand-off after a kill. */
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import type { DialProtocol } from "../../../adapters/cluster/transport/rpc-connection.ts";
import { createDialer } from "../../../adapters/cluster/transport/worker-dialer.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import type { RunEnd } from "../../../src/run/worker-protocol-types.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { valueToJson } from "../../../src/storage/checkpoint/codec/to-lossy-json.ts";
import { type ExecutionLogLine, steps } from "../../fixtures/graphs.ts";
import { collectFrames, newRun } from "../../integration/rpc/worker-protocol-cases.ts";
import { type Child, start } from "../../support/process.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { type Runtime, runtimes } from "../../support/runtimes.ts";
import { until } from "../../support/wait.ts";

const root = join(import.meta.dirname, "../../..");
const program = join(root, "bin", "agentmatic-worker.ts");
const fixtures = join(import.meta.dirname, "smoke-graphs.ts");
const protocols: readonly DialProtocol[] = ["grpc", "connect", "grpc-web"];
const never = new AbortController().signal;
const cleanups: (() => Promise<unknown> | unknown)[] = [];

interface WorkerProcess {
  readonly child: Child;
  readonly address: string;
  readonly metrics: string;
  readonly id: string;
}

function newFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-runtime-"));
  cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

async function startWorker(runtime: Runtime, folder: string): Promise<WorkerProcess> {
  const { cmd, args } = runtime.command([
    ...[program, "--listen", "127.0.0.1:0", "--metrics", "127.0.0.1:0", "--graphs", fixtures],
    ...["--store", `sqlite:${join(folder, "runs.db")}`, "--drain-ms", "2000"],
  ]);
  const child = await start(cmd, args, { cwd: folder, env: { AGENTMATIC_WITNESS: join(folder, "witness.jsonl") } });
  cleanups.push(() => child.kill());
  const { address, metrics, id } = await waitForWorker(child, { timeoutMs: 30_000 });
  return { child, address, metrics, id };
}

function readExecutionLog(folder: string): ExecutionLogLine[] {
  const file = join(folder, "witness.jsonl");
  const text = existsSync(file) ? readFileSync(file, "utf8") : "";
  return text
    .split("\n")
    .filter(Boolean)
    .map((line) => JSON.parse(line));
}

describe.each(runtimes())("a worker on $name", (runtime) => {
  let folder: string;
  let workers: [WorkerProcess, WorkerProcess];

  beforeAll(async () => {
    folder = newFolder();
    workers = [await startWorker(runtime, folder), await startWorker(runtime, folder)];
  });
  afterAll(async () => {
    for (const close of cleanups.splice(0).reverse()) await close();
  });

  it("serves gRPC, Connect, gRPC-web, JSON over HTTP/1.1 and probes", async () => {
    const { address, metrics, id } = workers[0];
    for (const transport of protocols) {
      const client = createDialer({ transport }).dial(address);
      expect((await client.describe()).worker).toMatchObject({ workerId: id, store: { kind: "sqlite", shared: true } });
      const run = newRun({}, { runId: "", threadId: `of ${transport}`, graph: "fan", events: ["values"] });
      const frames = await collectFrames(client.execute({ ...run, input: { words: ["a", "bc", "def"] } }, never));
      const end = frames.at(-1) as RunEnd;
      expect(end).toMatchObject({ type: "end", status: "succeeded" });
      expect(valueToJson(end.values!)).toEqual({ words: ["a", "bc", "def"], lengths: [1, 2, 3], total: 6 });
      expect(frames.filter(({ type }) => type === "events").length).toBeGreaterThan(0);
      await client.close();
    }
    const response = await fetch(`http://${address}/agentmatic.v1.WorkerService/Execute`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ newRun: { graph: "echo", threadId: "json", input: { text: "hi" } } }),
    });
    expect(await response.json()).toMatchObject({ end: { status: "RUN_STATUS_SUCCEEDED" }, output: { shouted: "HI" } });
    expect((await fetch(`http://${metrics}/healthz`)).status).toBe(200);
    expect((await fetch(`http://${metrics}/readyz`)).status).toBe(200);
    const text = await (await fetch(`http://${metrics}/metrics`)).text();
    expect(text).toContain('agentmatic_runs_total{status="succeeded",graph="echo"} 1\n');
    expect(text).toContain(`runtime="${runtime.name}"`);
  });

  it("serves a gzip-compressing grpc-js client built from the proto files", async () => {
    const { address } = workers[1];
    const includeDirs = [join(root, "proto")];
    const definition = loadSync(["agentmatic/v1/worker.proto"], { includeDirs, enums: String });
    // biome-ignore lint/suspicious/noExplicitAny: proto-loader makes its classes at run time
    const loaded = grpc.loadPackageDefinition(definition) as any;
    const client = new loaded.agentmatic.v1.WorkerService(address, grpc.credentials.createInsecure(), {
      "grpc.default_compression_algorithm": grpc.compressionAlgorithms.gzip,
    });
    cleanups.push(() => client.close());
    const text = "hi".repeat(100_000);
    const input = { structValue: { fields: { text: { stringValue: text } } } };
    const response = await new Promise<{ end: object; output: object }>((resolve, reject) => {
      client.Execute({ newRun: { graph: "echo", input } }, (error: Error | null, value: never) =>
        error ? reject(error) : resolve(value),
      );
    });
    expect(response.end).toMatchObject({ status: "RUN_STATUS_SUCCEEDED" });
    expect(response.output).toMatchObject({
      structValue: { fields: { shouted: { stringValue: text.toUpperCase() } } },
    });
  });

  it("resumes a killed worker's run from its last checkpoint", async () => {
    // Discards the executions of the earlier tests.
    writeFileSync(join(folder, "witness.jsonl"), "");
    const saver = SqliteSaver.fromUrl(`sqlite:${join(folder, "runs.db")}`);
    cleanups.push(() => saver.close());
    const config = new ClusterConfig({
      topology: "coordinator-worker",
      workers: workers.map(({ address }) => address),
    });
    cleanups.push(() => config.close());
    const coordinator = config.coordinator(saver);
    const { name, version } = steps.plan;
    const handle = await coordinator.start({
      threadId: "killed",
      graph: { name, version },
      kind: "input",
      input: encodeValue({ steps: 30, stepMs: 30 }),
      maxSteps: 1000,
      events: [],
    });
    const { child: first } = await until(() => workers.find(({ child }) => child.exitStatus), {
      what: "a worker to kill itself after five steps",
    });
    expect(first.exitStatus?.signal, first.output).toBe("SIGKILL");
    const end = await handle.end;
    expect(end).toMatchObject({ status: "succeeded" });
    expect(valueToJson(end.values!)).toMatchObject({ done: Array.from({ length: 30 }, (_, step) => step) });
    const ends = readExecutionLog(folder).filter(({ at }) => at === "end");
    // Nodes log their end before the commit, so the step in flight at the kill may appear twice. No other step may.
    const before = new Set(ends.filter(({ pid }) => pid === first.pid).map(({ taskId }) => taskId));
    const after = ends.filter(({ pid }) => pid !== first.pid).map(({ taskId }) => taskId);
    expect(after.length).toBeGreaterThan(0);
    expect(after.filter((taskId) => before.has(taskId)).length).toBeLessThanOrEqual(1);
    expect(new Set(after).size).toBe(after.length);
  });

  it("exits on SIGTERM", async () => {
    const { child } = workers.find(({ child }) => !child.exitStatus)!;
    child.signal("SIGTERM");
    expect(await child.exited).toEqual({ code: 0, signal: null });
  });
});
