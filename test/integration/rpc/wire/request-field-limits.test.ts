import {
  create,
  type DescField,
  type DescMessage,
  type DescMethod,
  type DescMethodStreaming,
  type DescMethodUnary,
  type Message,
} from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import type { PeerEndpoint } from "../../../../src/cluster/peer/peer-protocol-types.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import type { WorkerEndpoint } from "../../../../src/run/worker-protocol-types.ts";
import { PeerService } from "../../../../src/server/rpc/gen/agentmatic/v1/raft_pb.ts";
import {
  type ConverseResponse,
  RunService,
  SubmitRequestSchema,
} from "../../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";
import { WorkerService } from "../../../../src/server/rpc/gen/agentmatic/v1/worker_pb.ts";
import { checkRequest, fieldLimits, isSized } from "../../../../src/server/rpc/limits/request-field-limits.ts";
import { peerRoutes } from "../../../../src/server/rpc/peer/routes.ts";
import { runRoutes } from "../../../../src/server/rpc/runs/routes.ts";
import { workerRoutes } from "../../../../src/server/rpc/worker/routes.ts";

const methods = [RunService, WorkerService, PeerService].flatMap((service) => service.methods);

/** Collects a message type and all the types that it references. */
function messagesIn(desc: DescMessage, found: Set<DescMessage> = new Set()): Set<DescMessage> {
  if (found.has(desc) || !desc.typeName.startsWith("agentmatic.")) return found;
  found.add(desc);
  for (const field of desc.fields) if (field.message) messagesIn(field.message, found);
  return found;
}

test("every string, list and map in a request has a limit", () => {
  const messages = new Set(methods.flatMap(({ input }) => [...messagesIn(input)]));
  const fields = [...messages].flatMap((message) => message.fields);
  const growing = fields.filter((field) => isSized(field) || field.fieldKind === "list" || field.fieldKind === "map");
  expect(growing.length).toBeGreaterThan(50);
  const without = growing.filter(({ name }) => fieldLimits[name] === undefined);
  expect(without.map(String), "add limits for these fields to src/server/rpc/limits/request-field-limits.ts").toEqual(
    [],
  );
});

/** Builds a message whose first string field, at any depth, is too long. Also returns that field's path. */
function oversizedMessage(desc: DescMessage, depth = 0): [message: Message, path: string] | undefined {
  const text = desc.fields.find((field) => field.fieldKind === "scalar" && field.scalar === 9);
  if (text) return [messageWith(text, "x".repeat(fieldLimits[text.name]! + 1)), text.name];
  for (const field of depth < 5 ? desc.fields : []) {
    const inner = field.message && oversizedMessage(field.message, depth + 1);
    if (!inner) continue;
    const isList = field.fieldKind === "list";
    return [messageWith(field, isList ? [inner[0]] : inner[0]), `${field.name}${isList ? "[0]" : ""}.${inner[1]}`];
  }
  return undefined;
}

function messageWith({ parent, oneof, localName }: DescField, value: unknown): Message {
  return create(parent, { [oneof?.localName ?? localName]: oneof ? { case: localName, value } : value });
}

const rejectCall = () => Promise.reject(new Error("An oversized request reached the handler"));

async function* drainAndReject(frames: AsyncIterable<unknown>): AsyncGenerator<never> {
  for await (const _frame of frames);
  yield await rejectCall();
}

const runs = new Proxy({}, { get: () => rejectCall }) as RunsApi;
const peer = new Proxy({}, { get: (_, name) => (name === "exchange" ? drainAndReject : rejectCall) }) as PeerEndpoint;
const worker: WorkerEndpoint = {
  describe: rejectCall,
  link: drainAndReject,
  execute: () => drainAndReject(streamOf({})),
};
const transport = createRouterTransport((router) => {
  runRoutes(runs)(router);
  workerRoutes(worker, { toJson: () => null })(router);
  peerRoutes(peer, () => {})(router);
});

async function* streamOf<T>(value: T): AsyncGenerator<T> {
  yield value;
}

async function call(method: DescMethod, message: Message): Promise<void> {
  if (method.methodKind === "unary") {
    await transport.unary(method as DescMethodUnary, undefined, undefined, undefined, message);
    return;
  }
  const response = await transport.stream(
    method as DescMethodStreaming,
    undefined,
    undefined,
    undefined,
    streamOf(message),
  );
  for await (const frame of response.message) {
    // A multiplexed call reports its error in a frame instead of failing the stream.
    const [first] = (frame as unknown as ConverseResponse).answers;
    if (first?.answer.case === "error") throw new ConnectError(first.answer.value.message, first.answer.value.status);
  }
}

describe("rejects an oversized string and names its field", () => {
  const calls = methods.flatMap((method) => {
    const sample = oversizedMessage(method.input);
    return sample ? [[`${method.parent.name}.${method.name}`, method, ...sample] as const] : [];
  });

  test("covers every RPC whose request has fields", () => {
    const others = methods.filter((method) => !calls.some(([, called]) => called === method));
    expect(others.map(({ input }) => input.fields.length)).toEqual(others.map(() => 0));
  });

  test.each(calls)("%s", async (_, method, message, path) => {
    const error = await call(method, message).then(undefined, (thrown: unknown) => ConnectError.from(thrown));
    expect(error?.code, error?.message).toBe(Code.InvalidArgument);
    expect(error?.message).toContain(path.replace(/^questions\[0\]\.submit\./, ""));
  });
});

test("rejects oversized lists and unknown enum values, but allows unknown event kinds", () => {
  const check = (options: object) => () =>
    checkRequest(SubmitRequestSchema, create(SubmitRequestSchema, { graph: "g", options }));
  expect(check({ events: Array(1_001).fill(1) })).toThrow(
    expect.objectContaining({ code: "InvalidArgument", details: { field: "options.events" } }),
  );
  expect(check({ settings: { interruptBefore: ["a", "x".repeat(2_000)] } })).toThrow(
    expect.objectContaining({ code: "InvalidArgument", details: { field: "options.settings.interrupt_before[1]" } }),
  );
  expect(check({ whenBusy: 99 })).toThrow(
    expect.objectContaining({ code: "InvalidArgument", details: { field: "options.when_busy" } }),
  );
  expect(check({ events: [99] })).not.toThrow();
});
