import { create, fromBinary, fromJson, toBinary, toJson } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import fc from "fast-check";
import { describe, expect, it } from "vitest";
import { errorCodes } from "../../../../src/errors.ts";
import { eventKinds } from "../../../../src/run/events/run-event.ts";
import { maxJsonDepth } from "../../../../src/run/request/measure-json.ts";
import { terminalStatuses } from "../../../../src/run/run-record.ts";
import type {
  Dispatch,
  ExecuteFrame,
  NewRun,
  RunEnd,
  ToCoordinator,
  ToWorker,
} from "../../../../src/run/worker-protocol-types.ts";
import { jsonFromWire, jsonToWire } from "../../../../src/server/rpc/conversion/json.ts";
import {
  ExecuteRequestSchema,
  ExecuteStreamResponseSchema,
  LinkRequestSchema,
  LinkResponseSchema,
} from "../../../../src/server/rpc/gen/agentmatic/v1/worker_pb.ts";
import {
  decodeLinkRequest,
  decodeLinkResponse,
  encodeLinkRequest,
  encodeLinkResponse,
  executeFrameFromWire,
  executeFrameToWire,
  runFromWire,
  runToWire,
} from "../../../../src/server/rpc/worker/proto-conversion.ts";
import { storeFormat } from "../../../../src/storage/checkpoint/store-format.ts";

const store = { id: "store-1", kind: "postgres", zone: "eu", region: "eu-west-1", shared: true };
const graphs = [
  { name: "bound", version: "1", residency: { regions: ["eu"] } },
  { name: "mail", version: "sha256:1" },
  { name: "echo", version: "" },
];
const context = {
  caller: "tenant-7",
  residency: { regions: ["eu-west-1", "eu-central-1"] },
  trace: { traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", tracestate: "a=1", baggage: "b=2" },
  correlationId: "corr-1",
};
const data = new Uint8Array([0, 1, 255]);
const dispatch: Dispatch = {
  type: "dispatch",
  runId: "eu::run-1",
  threadId: "eu::thread-1",
  attempt: 2,
  graph: { name: "mail", version: "sha256:1" },
  context,
  events: eventKinds,
};
const end: RunEnd = {
  type: "end",
  runId: "run-1",
  attempt: 3,
  epoch: Number.MAX_SAFE_INTEGER,
  status: "succeeded",
  checkpointId: "cp-9",
  values: data,
  interrupts: new Uint8Array([7]),
};
const events = eventKinds.map((kind, index) => ({
  runId: "run-1",
  kind,
  epoch: 2 ** 33,
  attempt: 1,
  seq: index,
  ns: "sub|1",
  node: "parse",
  taskId: "t/1",
  data,
}));

const toWorker: Record<string, ToWorker> = {
  hello: { type: "hello", coordinatorId: "c-1", store, graphs, packageVersion: "0.1.0" },
  dispatch,
  "dispatch without context": { ...dispatch, context: { correlationId: "" }, events: [] },
  "dispatch with a rule that allows nothing": {
    ...dispatch,
    context: { residency: { regions: [] }, correlationId: "x" },
  },
  "dispatch with time left": { ...dispatch, leftMs: 5_000 },
  "dispatch with no time left": { ...dispatch, leftMs: 0 },
  "dispatch with an inline run": { ...dispatch, inline: { kind: "resume", input: data, maxSteps: 25 } },
  "dispatch with every inline field": {
    ...dispatch,
    inline: { kind: "resume", input: data, maxSteps: 25, settings: data, fromCheckpointId: "c.1", deadlineMs: 5_000 },
  },
  "flow: pause": { type: "flow", runId: "run-1", open: false },
  "flow: resume": { type: "flow", runId: "run-1", open: true },
  cancel: { type: "cancel", runId: "run-1" },
  attach: { type: "attach", runId: "run-1", attempt: 4, events: ["values", "retract"] },
  "attach: report waiting": { type: "attach", runId: "run-1", attempt: 4, events: [], reportWaiting: true },
  heartbeat: { type: "heartbeat", count: 2 ** 40, active: 3, loopDelayMs: 12, waiting: 7 },
};

const toCoordinator: Record<string, ToCoordinator> = {
  welcome: {
    type: "welcome",
    worker: {
      workerId: "w-1",
      name: "box-1",
      region: "eu-west-1",
      labels: { gpu: "yes", tier: "a" },
      slots: 16,
      graphs,
      store,
      packageVersion: "0.1.0",
      heartbeatMs: 1000,
      pulsePort: 40_001,
      autoSlots: true,
      capabilities: ["tool-fingerprint", "from-a-later-release"],
      process: { index: 1, count: 4 },
    },
  },
  permits: { type: "permits", seen: 2 ** 50, free: 9 },
  accepted: { type: "accepted", runId: "run-1", attempt: 1 },
  refusal: { type: "refusal", runId: "run-1", attempt: 1, error: { code: "ResourceExhausted", message: "slots full" } },
  events: { type: "events", events },
  "no events": { type: "events", events: [] },
  end,
  "end without optional fields": {
    type: "end",
    runId: "r",
    attempt: 1,
    epoch: 0,
    status: "queued",
    checkpointId: null,
  },
  heartbeat: { type: "heartbeat", count: 0, active: 0, loopDelayMs: 0, waiting: 0 },
  draining: { type: "draining" },
};

describe("frames round-trip through protobuf", () => {
  it.each(Object.entries(toWorker))("to a worker: %s", (_name, frame) => {
    const bytes = toBinary(LinkRequestSchema, encodeLinkRequest(frame));
    expect(decodeLinkRequest(fromBinary(LinkRequestSchema, bytes))).toEqual(frame);
    const json = toJson(LinkRequestSchema, encodeLinkRequest(frame));
    expect(decodeLinkRequest(fromJson(LinkRequestSchema, json))).toEqual(frame);
  });

  it.each(Object.entries(toCoordinator))("to a coordinator: %s", (_name, frame) => {
    const bytes = toBinary(LinkResponseSchema, encodeLinkResponse(frame));
    expect(decodeLinkResponse(fromBinary(LinkResponseSchema, bytes))).toEqual(frame);
    const json = toJson(LinkResponseSchema, encodeLinkResponse(frame));
    expect(decodeLinkResponse(fromJson(LinkResponseSchema, json))).toEqual(frame);
  });

  it.each(["queued", "running", ...terminalStatuses] as const)("an end frame with status %s", (status) => {
    const frame: ExecuteFrame = { ...end, status };
    const bytes = toBinary(ExecuteStreamResponseSchema, executeFrameToWire(frame));
    expect(executeFrameFromWire(fromBinary(ExecuteStreamResponseSchema, bytes))).toEqual(frame);
  });

  it.each(Object.keys(errorCodes) as (keyof typeof errorCodes)[])("an end frame with error %s", (code) => {
    const frame: ExecuteFrame = { ...end, status: "failed", error: { code, message: "what happened" } };
    const bytes = toBinary(ExecuteStreamResponseSchema, executeFrameToWire(frame));
    expect(executeFrameFromWire(fromBinary(ExecuteStreamResponseSchema, bytes))).toEqual(frame);
  });

  it.each<[string, NewRun | Dispatch]>([
    ["a dispatch", dispatch],
    [
      "a new run",
      {
        type: "new",
        runId: "",
        threadId: "t1",
        graph: "echo",
        input: { text: "hi", list: [1, null, { deep: true }] },
        context,
        maxSteps: 50,
        events: ["values"],
      },
    ],
    [
      "a resume value",
      { type: "new", runId: "r", threadId: "t", graph: "g", resume: null, context, maxSteps: 0, events: ["values"] },
    ],
    [
      "neither input nor a resume value",
      { type: "new", runId: "r", threadId: "t", graph: "g", context, maxSteps: 0, events: ["values"] },
    ],
  ])("an execute request with %s", (_name, run) => {
    const message = create(ExecuteRequestSchema, { run: runToWire(run) });
    const bytes = toBinary(ExecuteRequestSchema, message);
    expect(runFromWire(fromBinary(ExecuteRequestSchema, bytes).run, ["values"])).toEqual(run);
  });

  it("fractional and out-of-range measurements are rounded and clamped", () => {
    const frame = { type: "heartbeat", count: 1, active: 1, loopDelayMs: 0.6, waiting: 0 } as const;
    for (const [given, sent] of [
      [0.6, 1],
      [Number.NaN, 0],
      [-3, 0],
      [1e12, 0xffff_ffff],
    ] as const) {
      const bytes = toBinary(LinkRequestSchema, encodeLinkRequest({ ...frame, loopDelayMs: given }));
      expect(decodeLinkRequest(fromBinary(LinkRequestSchema, bytes))).toMatchObject({ loopDelayMs: sent });
    }
  });
});

describe("rejects an invalid message and names the field", () => {
  const request = (json: object) => decodeLinkRequest(fromJson(LinkRequestSchema, json as never));
  const response = (json: object) => decodeLinkResponse(fromJson(LinkResponseSchema, json as never));
  const run = (json: object) => runFromWire(fromJson(ExecuteRequestSchema, json as never).run, []);
  const graph = { name: "g", version: "1" };

  it.each<[string, RegExp, () => unknown]>([
    ["a request without a frame", /frame: .*LinkRequest/, () => request({})],
    ["a response without a frame", /frame: .*LinkResponse/, () => response({})],
    ["an execute request without a run", /^run:/, () => run({})],
    ["an unset event kind", /attach\.events\[0\]:/, () => request({ attach: { runId: "r", events: [0] } })],
    ["an unknown status", /end\.status.*42/, () => response({ end: { runId: "r", status: 42 } })],
    ["an unset status", /end\.status:/, () => response({ end: { runId: "r" } })],
    ["a hello without a store", /hello\.store:/, () => request({ hello: { coordinatorId: "c", storeFormat } })],
    ["a hello without a coordinator ID", /hello\.coordinator_id/, () => request({ hello: { store: {}, storeFormat } })],
    ["a welcome without a store", /welcome\.store/, () => response({ welcome: { storeFormat, workerId: "w" } })],
    ["a refusal without an error", /refusal\.error/, () => response({ refusal: { runId: "r" } })],
    [
      "a dispatch without a run ID",
      /dispatch\.run_id/,
      () => request({ dispatch: { threadId: "t", attempt: 1, graph } }),
    ],
    [
      "a dispatch without a graph",
      /dispatch\.graph/,
      () => request({ dispatch: { runId: "r", threadId: "t", attempt: 1 } }),
    ],
    ["attempt 0", /dispatch\.attempt/, () => request({ dispatch: { runId: "r", threadId: "t", graph } })],
    ["a cancel without a run ID", /cancel\.run_id/, () => request({ cancel: {} })],
    ["a number above 2^53", /permits\.seen/, () => response({ permits: { seen: "9007199254740993" } })],
    ["a new run with a bad id", /new_run\.thread_id/, () => run({ newRun: { graph: "g", threadId: "a\nb" } })],
    ["a new run without a graph", /new_run\.graph/, () => run({ newRun: { threadId: "t" } })],
    [
      "both input and a resume value",
      /new_run\.resume/,
      () => run({ newRun: { threadId: "t", graph: "g", input: 1, resume: 1 } }),
    ],
    ["a value without a kind", /new_run\.input/, () => decodeRawInput({ kind: { case: undefined } })],
    [
      "a value that is not finite",
      /new_run\.input.*NaN/,
      () => decodeRawInput({ kind: { case: "numberValue", value: Number.NaN } }),
    ],
  ])("%s", (_name, message, body) => {
    expect(body).toThrow(expect.objectContaining({ code: "InvalidArgument", message: expect.stringMatching(message) }));
  });

  function decodeRawInput(input: object) {
    const message = create(ExecuteRequestSchema, {
      run: { case: "newRun", value: { threadId: "t", graph: "g", input: input as never } },
    });
    return runFromWire(message.run, []);
  }
});

describe("JSON values", () => {
  it("round-trip through protobuf", () => {
    fc.assert(
      fc.property(fc.jsonValue({ maxDepth: 6 }), (given) => {
        // Generated code cannot hold "__proto__" as a map key, and JSON.stringify turns -0 into 0.
        const value = JSON.parse(JSON.stringify(given).replaceAll("__proto__", "proto"));
        const bytes = toBinary(ValueSchema, jsonToWire("input", value));
        expect(jsonFromWire("input", fromBinary(ValueSchema, bytes))).toEqual(value);
      }),
    );
  });

  it.each<[string, unknown, string]>([
    ["a nested undefined", { a: [{ b: undefined }] }, "input.a[0].b"],
    ["a date", { at: new Date(0) }, "input.at"],
    ["NaN", [1, Number.NaN], "input[1]"],
    ["a bigint", 1n, "input"],
    ["a function", { f() {} }, "input.f"],
    ["a sparse array", Object.assign([1], { length: 2 }), "input[1]"],
    ["bytes", { b: new Uint8Array(1) }, "input.b"],
  ])("cannot contain %s, and the error has its path", (_name, value, path) => {
    expect(() => jsonToWire("input", value)).toThrow(
      expect.objectContaining({ code: "StateNotSerializable", details: { path } }),
    );
  });

  it("have a depth limit in both directions that protobuf parsers accept", () => {
    const nested = (levels: number) => JSON.parse(`${'{"a":'.repeat(levels)}1${"}".repeat(levels)}`);
    const path = `input${".a".repeat(maxJsonDepth + 1)}`;
    const deepest = toBinary(ValueSchema, jsonToWire("input", nested(maxJsonDepth)));
    expect(jsonFromWire("input", fromBinary(ValueSchema, deepest))).toEqual(nested(maxJsonDepth));
    expect(() => jsonToWire("input", nested(maxJsonDepth + 1))).toThrow(
      expect.objectContaining({ code: "StateNotSerializable", details: { path } }),
    );
    const deeper = fromJson(ValueSchema, nested(maxJsonDepth + 1));
    expect(() => jsonFromWire("input", deeper)).toThrow(
      expect.objectContaining({ code: "InvalidArgument", details: { field: path } }),
    );
  });
});
