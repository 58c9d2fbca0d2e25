/** A run that cannot be dispatched is rejected or fails without affecting other runs on the same worker link. */
import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { afterEach, expect, test } from "vitest";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec, maxSettingsBytes, type SpecFields } from "../../../../src/run/request/build-run-spec.ts";
import { anyone, type RunSpec } from "../../../../src/run/run-record.ts";
import type { Dispatch, RunContext } from "../../../../src/run/worker-protocol-types.ts";
import { LinkRequestSchema } from "../../../../src/server/rpc/gen/agentmatic/v1/worker_pb.ts";
import { checkRequest, maxMessageBytes } from "../../../../src/server/rpc/limits/request-field-limits.ts";
import { batchFrames } from "../../../../src/server/rpc/streams/batch-frames.ts";
import {
  decodeLinkRequests,
  encodeLinkRequests,
  estimateFrameBytes,
} from "../../../../src/server/rpc/worker/proto-conversion.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { until } from "../../../support/wait.ts";

const cleanups: (() => unknown)[] = [];

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const region = "eu";
const long = "x".repeat(1_025);

/** Keyed by the field that the error must name. */
const invalidContexts: Record<string, Partial<RunContext>> = {
  caller: { caller: long },
  correlationId: { correlationId: long },
  "residency.regions": { residency: { regions: [region, long] } },
  "trace.tracestate": { trace: { traceparent, tracestate: [long.repeat(10)] as never } },
  "trace.baggage": { trace: { traceparent, baggage: [long.repeat(10)] as never } },
};

async function startCluster() {
  const store = new MemoryStore();
  const gate = Promise.withResolvers<void>();
  const graph = new StateGraph({})
    .addNode("wait", (_state, { runId }) => (runId === "slow" ? gate.promise.then(() => ({})) : {}))
    .addEdge(START, "wait")
    .compile({ name: "g", version: "1" });
  const saver = () => new MemorySaver({ store, region });
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store: saver(), region });
  cleanups.push(() => worker.close({ drainMs: 0 }));
  const workers = [formatAddress(worker.address)];
  const config = new ClusterConfig({ topology: "coordinator-worker", region, workers });
  cleanups.push(() => config.close());
  const coordinatorSaver = saver();
  const coordinator = config.coordinator(coordinatorSaver);
  return { coordinator, runs: coordinator.runs, saver: coordinatorSaver, release: gate.resolve };
}

test("rejects a run that could not be dispatched, and names the field", async () => {
  const { runs } = await startCluster();
  for (const [field, context] of Object.entries(invalidContexts)) {
    await expect(runs.submit({ graph: "g", context }), field).rejects.toMatchObject({
      code: "InvalidArgument",
      details: { field },
    });
  }
  await expect(runs.submit({ graph: long, version: "1" })).rejects.toMatchObject({
    code: "InvalidArgument",
    details: { field: "graph" },
  });
});

test("fails a stored run that cannot be dispatched, and keeps the link open", async () => {
  const { coordinator, runs, saver, release } = await startCluster();
  const events: string[] = [];
  coordinator.observe(({ type }) => void events.push(type));
  await runs.submit({ graph: "g", runId: "slow" });
  await until(async () => (await runs.get("slow")).status === "running", { what: "the slow run" });
  for (const [field, context] of Object.entries(invalidContexts)) {
    const spec: RunSpec = { ...buildRunSpec(fieldsOf({ runId: field, threadId: field }), systemPorts), ...context };
    await saver.admit({ spec, coordinator: anyone, whenBusy: "reject" });
    const { run } = await runs.wait(field);
    expect(run).toMatchObject({ status: "failed", attempt: 1, error: { code: "InvalidArgument" } });
    expect(run.error?.message).toMatch(`${field}: `);
  }
  // The process that accepted this run had a clock that was ahead.
  const dated = { deadlineMs: Number.MAX_SAFE_INTEGER, createdAtMs: Date.now() + 60_000 };
  const spec: RunSpec = { ...buildRunSpec(fieldsOf({ runId: "late", threadId: "late" }), systemPorts), ...dated };
  await saver.admit({ spec, coordinator: anyone, whenBusy: "reject" });
  expect((await runs.wait("late")).run).toMatchObject({ status: "succeeded", attempt: 1 });
  release();
  expect((await runs.wait("slow")).run).toMatchObject({ status: "succeeded", attempt: 1 });
  expect(events).toEqual(["worker-up"]);
});

function fieldsOf(fields: Partial<SpecFields>): SpecFields {
  return { threadId: "t", graph: { name: "g", version: "1" }, kind: "input", input: encodeValue({}), ...fields };
}

test("dispatches many runs whose fields are all at their limits", async () => {
  const wide = "\u20ac";
  const context: RunContext = {
    caller: wide.repeat(1_024),
    correlationId: "c".repeat(256),
    residency: { regions: Array.from({ length: 512 }, (_, n) => `${n}`.padEnd(256, "x")) },
    trace: { traceparent, tracestate: "s".repeat(512), baggage: wide.repeat(8_192) },
  };
  const graph = { name: wide.repeat(1_024), version: wide.repeat(1_024) };
  const id = "i".repeat(256);
  const settings = new Uint8Array(maxSettingsBytes);
  const fields = {
    runId: id,
    threadId: id,
    fromCheckpointId: id,
    graph,
    settings,
    deadlineMs: Number.MAX_SAFE_INTEGER,
  };
  const { kind, input, maxSteps, ...spec } = buildRunSpec(fieldsOf({ ...fields, context }), systemPorts);
  const inline = { kind, input, maxSteps, settings, fromCheckpointId: id, deadlineMs: spec.deadlineMs! };
  const dispatch: Dispatch = {
    type: "dispatch",
    runId: id,
    threadId: id,
    attempt: 1,
    graph,
    context,
    events: [],
    inline,
  };
  const many = async function* () {
    for (let n = 0; n < 20; n++) yield dispatch;
  };
  const arrived: unknown[] = [];
  const turn = () => new Promise<void>((resolve) => setImmediate(resolve));
  for await (const frames of batchFrames(many(), estimateFrameBytes, turn)) {
    for (const sent of encodeLinkRequests(frames)) {
      const bytes = toBinary(LinkRequestSchema, sent);
      expect(bytes.length).toBeLessThan(maxMessageBytes);
      const message = fromBinary(LinkRequestSchema, bytes);
      checkRequest(LinkRequestSchema, message);
      arrived.push(...decodeLinkRequests(message));
    }
  }
  expect(arrived).toHaveLength(20);
  expect(arrived[0]).toEqual(dispatch);
});
