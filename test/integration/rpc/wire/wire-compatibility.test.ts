/** This version refuses the processes of the previous release, and works with simulated future ones of the same store format. */

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  type DescriptorProto,
  DescriptorProtoSchema,
  EnumValueDescriptorProtoSchema,
  FieldDescriptorProtoSchema,
  type FileDescriptorSet,
  FileDescriptorSetSchema,
  FieldDescriptorProto_Label as Label,
  FieldDescriptorProto_Type as Type,
} from "@bufbuild/protobuf/wkt";
import * as grpc from "@grpc/grpc-js";
import { loadFileDescriptorSetFromBuffer } from "@grpc/proto-loader";
import { afterEach, describe, expect, it } from "vitest";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Agent, CompiledGraph, MemorySaver } from "../../../../src/mod.ts";
import { graphRefOf } from "../../../../src/run/versions/graph-version.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { storeFormat } from "../../../../src/storage/checkpoint/store-format.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import * as graphs from "../../../fixtures/graphs.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { previousRelease } from "../../../support/releases.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Cannot connect to worker");

const releasedImage = join(import.meta.dirname, `../../../fixtures/wire/${previousRelease}.binpb`);
const cleanups: (() => unknown)[] = [];

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

const latestProtos = () => fromBinary(FileDescriptorSetSchema, readFileSync(releasedImage));

/** Simulates a future version by adding a field to every message, a frame type and an event kind. */
function futureProtos(): FileDescriptorSet {
  const set = latestProtos();
  const future = { name: "future", number: 999, label: Label.OPTIONAL, type: Type.STRING } as const;
  for (const file of set.file.filter(({ name }) => name.startsWith("agentmatic/"))) {
    for (const message of file.messageType) {
      if (isMap(message)) continue;
      if (message.name === "WorkerInfo" || message.name === "LinkHello")
        message.field.push(
          create(FieldDescriptorProtoSchema, { ...future, name: "store_format", number: 21, type: Type.UINT32 }),
        );
      const frame = message.oneofDecl.findIndex(({ name }) => name === "frame");
      message.field.push(
        create(FieldDescriptorProtoSchema, { ...future, ...(frame < 0 ? {} : { oneofIndex: frame }) }),
      );
    }
    for (const { name, value } of file.enumType) {
      if (name === "EventKind") value.push(create(EnumValueDescriptorProtoSchema, { name: "FUTURE", number: 999 }));
    }
  }
  return set;
}

function isMap({ options }: DescriptorProto): boolean {
  return options?.mapEntry ?? false;
}

/** Builds the grpc-js worker service from the given protos. */
function serviceOf(set: FileDescriptorSet): grpc.ServiceClientConstructor {
  expect(set.file.flatMap(({ messageType }) => messageType)[0]?.$typeName).toBe(DescriptorProtoSchema.typeName);
  const definition = loadFileDescriptorSetFromBuffer(Buffer.from(toBinary(FileDescriptorSetSchema, set)), {
    longs: Number,
    enums: String,
  });
  // biome-ignore lint/suspicious/noExplicitAny: proto-loader creates its classes at run time
  return (grpc.loadPackageDefinition(definition) as any).agentmatic.v1.WorkerService;
}

const echo = { name: graphs.echo.plan.name, version: graphs.echo.plan.version };
const future = { future: "unknown to this version" };
const sameFormat = { store_format: storeFormat };

type Frame = Record<string, unknown>;

function unbatch(message: Frame): Frame[] {
  return (message.batch as { frames: Frame[] } | undefined)?.frames ?? [message];
}

/**
 * Acts as a coordinator that uses `service`, and dispatches one run to a current worker. Returns the frame types
 * received.
 */
async function dispatchRun(
  service: grpc.ServiceClientConstructor,
  extraFields: Frame,
  unknownFrames: readonly Frame[],
  kinds: string[],
) {
  const server = await serveWorker({ listen: "127.0.0.1:0", graphs, store: new MemorySaver() });
  cleanups.push(() => server.close({ drainMs: 0 }));
  const client = new service(formatAddress(server.address), grpc.credentials.createInsecure());
  cleanups.push(() => client.close());
  const link = client.Link!() as unknown as grpc.ClientDuplexStream<Frame, Frame>;
  const store = { id: "another", kind: "memory", zone: "", region: "" };
  link.write({ hello: { coordinator_id: "c", store, graphs: [echo], ...sameFormat, ...extraFields } });
  for (const frame of unknownFrames) link.write(frame);
  const inline = { kind: "RUN_KIND_INPUT", input: encodeValue({ text: "hi" }), max_steps: 5, ...extraFields };
  const identity = { run_id: "r", thread_id: "t", attempt: 1, graph: echo };
  link.write({ dispatch: { ...identity, inline, events: kinds, ...extraFields } });
  const frames: string[] = [];
  for await (const message of link) {
    frames.push(...unbatch(message).map((frame) => Object.keys(frame)[0] ?? ""));
    if (frames.includes("end") || frames.includes("refusal")) break;
  }
  link.cancel();
  return frames;
}

describe("this version's worker", () => {
  it.each([
    ["an earlier", latestProtos, {}],
    ["a later", futureProtos, { store_format: storeFormat + 2 }],
  ])("refuses a coordinator of %s store format", async (which, protos, fields) => {
    await expect(dispatchRun(serviceOf(protos()), fields, [], [])).rejects.toMatchObject({
      code: grpc.status.FAILED_PRECONDITION,
      details: expect.stringContaining(`The coordinator runs ${which} release`),
    });
  });

  it("advertises an agent under its version with the tools' fingerprint", async () => {
    const builder = () => Agent.builder("agent").llm(scriptedModel(["Hello."]));
    const agent = builder().build();
    const server = await serveWorker({ listen: "127.0.0.1:0", graphs: [agent], store: new MemorySaver() });
    cleanups.push(() => server.close({ drainMs: 0 }));
    const address = formatAddress(server.address);
    const client = new (serviceOf(futureProtos()))(address, grpc.credentials.createInsecure());
    cleanups.push(() => client.close());
    const worker = { graphs: [{ name: "agent", version: graphRefOf(agent.graph.plan).version }] };
    expect(await promisify(client.Describe!.bind(client))({})).toMatchObject({ worker });
    const link = client.Link!() as unknown as grpc.ClientDuplexStream<Frame, Frame>;
    link
      .on("error", () => {})
      .write({ hello: { coordinator_id: "c", store: { id: "another", kind: "memory" }, ...sameFormat } });
    expect(unbatch((await once(link, "data"))[0])[0]).toMatchObject({ welcome: worker });
    link.cancel();

    const config = new ClusterConfig({ topology: "coordinator-worker", workers: [address] });
    cleanups.push(() => config.close());
    const current = builder().checkpoint(new MemorySaver()).cluster(config).build();
    expect(await current.invoke("Hi.", { threadId: "t" })).toMatchObject({ text: "Hello." });
  });

  it("serves a newer coordinator, ignoring unknown fields and frames", async () => {
    const frames = await dispatchRun(
      serviceOf(futureProtos()),
      future,
      [future, future],
      ["FUTURE", "EVENT_KIND_TASKS"],
    );
    expect(frames).toEqual(expect.arrayContaining(["welcome", "accepted", "events"]));
    expect(frames).toContain("end");
  });
});

describe("this version's coordinator", () => {
  it("executes runs on a newer worker", async () => {
    expect(await invokeOnWorker(futureProtos, future)).toMatchObject({ shouted: "HI" });
  });

  it("gives no run to a worker of the previous release", async () => {
    await expect(invokeOnWorker(latestProtos, {})).rejects.toEqual(
      errorWith("FailedPrecondition", {}, "The worker runs an earlier release"),
    );
  });

  async function invokeOnWorker(protos: () => FileDescriptorSet, extraFields: Frame) {
    const worker = {
      worker_id: "w",
      slots: 1,
      graphs: [echo],
      heartbeat_ms: 1_000,
      ...sameFormat,
      ...extraFields,
    };
    const store = { id: "another", kind: "memory", zone: "", region: "" };
    const server = new grpc.Server();
    server.addService(serviceOf(protos()).service, {
      Link(stream: grpc.ServerDuplexStream<Frame, Frame>) {
        stream.on("error", () => {});
        const answer = (frame: Frame) => {
          if (Object.keys(extraFields).length > 0) stream.write(extraFields);
          if (frame.hello) {
            stream.write({ welcome: { ...worker, store } });
            stream.write({ permits: { free: 1, ...extraFields } });
          }
          if (!frame.dispatch) return;
          const { run_id, attempt } = frame.dispatch as { run_id: string; attempt: number };
          const values = encodeValue({ text: "hi", shouted: "HI" });
          stream.write({ end: { run_id, attempt, status: "RUN_STATUS_SUCCEEDED", epoch: 1, values, ...extraFields } });
        };
        stream.on("data", (message: Frame) => unbatch(message).forEach(answer));
        stream.on("end", () => stream.end());
      },
    });
    const port = await new Promise<number>((resolve, reject) => {
      const credentials = grpc.ServerCredentials.createInsecure();
      server.bindAsync("127.0.0.1:0", credentials, (error, bound) => (error ? reject(error) : resolve(bound)));
    });
    cleanups.push(() => server.forceShutdown());
    const config = new ClusterConfig({ topology: "coordinator-worker", workers: [`127.0.0.1:${port}`] });
    cleanups.push(() => config.close());
    const graph = new CompiledGraph(graphs.echo.plan, { checkpointer: new MemorySaver(), cluster: config });
    return await graph.invoke({ text: "hi" }, { threadId: "t" });
  }
});
