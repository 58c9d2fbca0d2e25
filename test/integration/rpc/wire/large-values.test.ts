/** Wide and deep JSON through every API: it arrives intact, or is rejected before it is parsed. */
import { gzipSync } from "node:zlib";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { afterAll, beforeAll, expect, test } from "vitest";
import {
  ClusterConfig,
  type Coordinator,
  connectRuns,
  type RunsClient,
  type RunsServer,
  runsFetch,
  serveRuns,
} from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker, type WorkerServer } from "../../../../adapters/node/mod.ts";
import { Annotation, interrupt, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { checkValueCount, maxInputValues } from "../../../../src/run/request/input-limits.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { errorWith } from "../../../support/error-matchers.ts";

const nested = (levels: number): unknown => (levels === 0 ? "bottom" : { a: nested(levels - 1) });
const zeros = (count: number): number[] => new Array(count).fill(0);
const wideCount = 4_000_000;
const deep = new StateGraph({ data: Annotation<unknown>() })
  .addNode("write", () => ({ data: nested(100) }))
  .addNode("ask", ({ data }) => ({ data: interrupt(data) }))
  .addEdge(START, "write")
  .addEdge("write", "ask")
  .compile({ name: "deep" });
const wide = new StateGraph({ data: Annotation<unknown>() })
  .addNode("write", () => ({ data: new Array(1_000).fill(zeros(wideCount / 1_000)) }))
  .addEdge(START, "write")
  .compile({ name: "wide" });

let worker: WorkerServer;
let config: ClusterConfig;
let coordinator: Coordinator;
let server: RunsServer;
let client: RunsClient;

beforeAll(async () => {
  const store = new MemoryStore();
  worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [deep, wide], store: new MemorySaver({ store }) });
  config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  coordinator = config.coordinator(new MemorySaver({ store }));
  server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
  client = connectRuns(formatAddress(server.address));
});

afterAll(async () => {
  await client.close();
  await server.close();
  await config.close();
  await worker.close({ drainMs: 0 });
});

function post(path: string, body: string | Uint8Array, headers: Record<string, string> = {}): Request {
  const init = { method: "POST", body: Buffer.from(body), headers: { "content-type": "application/json", ...headers } };
  return new Request(`http://${formatAddress(server.address)}${path}`, init);
}

const tooLarge = (details: object) => ({ code: "ResourceExhausted", details: { reason: "tooLarge", ...details } });
const wideJson = Buffer.from(`{"graph":"deep","input":{"data":[${"{},".repeat(maxInputValues)}{}]}}`);

test("the limit counts values exactly, and ignores punctuation in strings", () => {
  const check = (value: unknown) => () => checkValueCount("input", Buffer.from(JSON.stringify(value, null, 1)));
  expect(check([{}, { a: [] }, '\\",[{\\', zeros(maxInputValues - 6)])).not.toThrow();
  expect(check([{}, { a: [] }, '\\",[{\\', zeros(maxInputValues - 5)])).toThrow(
    errorWith("ResourceExhausted", { reason: "tooLarge", max: maxInputValues }),
  );
});

test("a number in a vector counts as an eighth of a value, unless the vector holds anything larger", () => {
  const check = (rows: number, row: unknown[]) => () =>
    checkValueCount("input", Buffer.from(`[${new Array(rows).fill(JSON.stringify(row))}]`));
  expect(check(4_000, zeros(1_536))).not.toThrow();
  expect(check(6_000, zeros(1_536))).toThrow(errorWith("ResourceExhausted"));
  for (const other of [{}, [], ""])
    expect(check(700, [other, ...zeros(1_536)])).toThrow(errorWith("ResourceExhausted"));
});

test("HTTP answers 413 for too many values or bytes", async () => {
  const responses = {
    values: await fetch(post("/runs", wideJson)),
    bytes: await runsFetch(coordinator, { access: "open" })(post("/runs", " ".repeat(17 * 2 ** 20))),
  };
  for (const [unit, response] of Object.entries(responses)) {
    expect(response.status).toBe(413);
    expect(await response.json()).toMatchObject({ error: tooLarge({ field: "body", unit }) });
  }
});

test("in-process and encoded submits have the same limit", async () => {
  const input = { data: zeros(maxInputValues) };
  await expect(coordinator.runs.submit({ graph: "deep", input })).rejects.toMatchObject(tooLarge({ field: "input" }));
  const submitted = client.submit({ graph: "deep", encoded: { kind: "input", input: encodeValue(input) } });
  await expect(submitted).rejects.toMatchObject(tooLarge({ field: "encoded.input" }));
});

const field = (number: number, bytes: Uint8Array) =>
  new BinaryWriter().tag(number, WireType.LengthDelimited).bytes(bytes).finish();
const listItems = Buffer.alloc(4 * (maxInputValues + 1), field(1, field(5, new Uint8Array())));
// SubmitRequest.input > struct_value > fields > value > list_value
const wideProto = field(3, field(5, field(1, field(2, field(6, listItems)))));

function envelope(flags: number, message: Uint8Array): Uint8Array {
  const header = Buffer.from([flags, 0, 0, 0, 0]);
  header.writeUInt32BE(message.length, 1);
  return Buffer.concat([header, message]);
}

test.each<{ type: string; body: Uint8Array; headers: Record<string, string> }>([
  { type: "json", body: wideJson, headers: {} },
  { type: "json", body: gzipSync(wideJson), headers: { "content-encoding": "gzip" } },
  { type: "proto", body: wideProto, headers: {} },
  { type: "grpc-web", body: envelope(0, wideProto), headers: {} },
  { type: "grpc-web", body: envelope(1, gzipSync(wideProto)), headers: { "grpc-encoding": "gzip" } },
])("an RPC with too many values is rejected unparsed: $type $headers", async ({ type, body, headers }) => {
  const response = await fetch(
    post("/agentmatic.v1.RunService/Submit", body, { "content-type": `application/${type}`, ...headers }),
  );
  // The details are in a header or in a trailer, depending on the protocol.
  const received = `${[...response.headers.values()]} ${await response.text()}`;
  expect(received).toContain(encodeURIComponent('"reason":"tooLarge","field":"request"'));
});

test("deep state arrives intact in results, interrupts, events, state and history", async () => {
  const values = { data: nested(100) };
  const { runId, threadId } = await client.submit({ graph: "deep" });
  const result = { output: values, interrupts: [{ value: values.data }] };
  for (const runs of [client, coordinator.runs]) {
    expect(await runs.wait(runId)).toMatchObject(result);
    expect(await runs.getState({ threadId })).toMatchObject({ values });
    expect(await runs.getHistory({ threadId, limit: 1 })).toMatchObject([{ values }]);
    const frames: unknown[] = [];
    for await (const frame of runs.join(runId, { events: ["values"] })) frames.push(frame);
    expect(frames).toContainEqual(expect.objectContaining({ data: values }));
  }
  const response = await fetch(`http://${formatAddress(server.address)}/runs/${runId}/result`);
  expect(await response.json()).toMatchObject(result);
  const raw = await fetch(post("/agentmatic.v1.RunService/GetState", JSON.stringify({ threadId })));
  expect(await raw.json()).toMatchObject({
    state: { values: { error: { code: "StateNotSerializable" } }, valuesJson: JSON.stringify(values) },
  });
});

test("a wide state is readable over gRPC, and its history names the page size that fits", async () => {
  const { runId, threadId } = await client.submit({ graph: "wide" });
  await client.wait(runId, { encoded: true });
  const { values } = await client.getState({ threadId });
  expect((values as { data: number[][] }).data.flat().length).toBe(wideCount);
  await expect(client.getHistory({ threadId })).rejects.toMatchObject({
    code: "InvalidArgument",
    details: { maxLimit: 1 },
  });
});
