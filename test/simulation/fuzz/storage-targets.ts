/** Fuzz targets for stored data and thread exports. */
import { HumanMessage } from "@langchain/core/messages";
import { JsonPlusSerializer } from "@langchain/langgraph-checkpoint";
import { deserializeCheckpoint, readChannels, readMetadata } from "../../../adapters/langgraph/codec/checkpoint.ts";
import { readPendingWrites, toTaskWrites } from "../../../adapters/langgraph/codec/pending-writes.ts";
import { fromWire } from "../../../adapters/langgraph/hosted-graph/values/wire-values.ts";
import { Annotation, MemorySaver, Send, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { eventKinds } from "../../../src/run/events/run-event.ts";
import { ThreadRuleStore } from "../../../src/run/residency/thread-rule-store.ts";
import type { DocumentStore, StoredDocument } from "../../../src/run/store/document-store-interface.ts";
import { depthValue, readQueueDepths } from "../../../src/run/store/queue-depth-reports.ts";
import { Schedules } from "../../../src/scheduler/schedules/schedules.ts";
import { threadState } from "../../../src/server/runs-service/response-views.ts";
import { packChanged, unpackChanged } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import { decodeValue, encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { toJson } from "../../../src/storage/checkpoint/codec/to-lossy-json.ts";
import {
  applyListDeltas,
  decodeListDelta,
  encodeListDelta,
} from "../../../src/storage/checkpoint/deltas/list-deltas.ts";
import { packValue } from "../../../src/storage/checkpoint/langgraph/channel-value-codec.ts";
import { packEnvelope } from "../../../src/storage/checkpoint/langgraph/multi-value-envelope.ts";
import type { Checkpoint } from "../../../src/storage/checkpoint/saver.ts";
import { checkpointEvents } from "../../../src/storage/feed/checkpoint-events.ts";
import { exportThread, importThread } from "../../../src/storage/transfer/mod.ts";
import { createByteDelta } from "../../../src/util/byte-deltas.ts";
import { decoderTarget, type Target } from "./fuzz.ts";
import { mutate, randomInt } from "./mutate.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder();

const state = {
  messages: [
    { role: "user", content: "hé" },
    { role: "ai", content: "", at: new Date(0) },
  ],
  odd: [undefined, Number.NaN, -0, 12n, /a+/gi, new URL("https://a.test/"), new Uint8Array([0, 255])],
  map: new Map<unknown, unknown>([["k", new Set([1, "2"])]]),
  error: Object.assign(new TypeError("bad"), { code: 7, cause: new Error("why") }),
  $am: Object.assign(Object.create(null), { a: { b: { c: [[[]]] } } }),
};
const values = [state, state.messages, 12, "text", null, { a: 1, b: [true, 0.5] }].map((value) => encodeValue(value));
const list = Array.from({ length: 40 }, (_, index) => index);

export function codecTargets(): Target<Uint8Array>[] {
  const packed = { a: values[0]!, "": new Uint8Array(), ü: values[2]! };
  const splices = [[0, 2, ["a"]] as const, [3, 0, [{ b: 1 }]] as const];
  const deltas = [encodeListDelta(splices, ""), encodeListDelta([[40, 0, [1, 2, 3]]], "")];
  return [
    decoderTarget("encoded state values", values, (bytes) => {
      const value = decodeValue(bytes);
      toJson(value);
      encodeValue(value);
    }),
    decoderTarget("packed values", [packChanged(packed), packChanged(packed, { c: deltas[0]! })], unpackChanged),
    decoderTarget("list deltas", deltas, (bytes) =>
      applyListDeltas(list, [decodeListDelta(bytes), decodeListDelta(bytes)]),
    ),
  ];
}

/** Imports an export with one corrupt line, then reads it back as a client would. */
export async function threadTarget(): Promise<Target<readonly string[]>> {
  const lines = await exportSampleThread();
  const samples = lines.map((line) => encoder.encode(line));
  return {
    name: "exported threads",
    generate(random) {
      const at = randomInt(lines.length, random);
      return lines.with(at, corruptLine(lines[at]!, samples, random));
    },
    async run(input) {
      const saver = new MemorySaver();
      await importThread(saver, input, { threadId: "t" });
      for (const ns of await saver.namespaces({ threadId: "t", afterSeq: 0, limit: 10 })) {
        for (const stored of await saver.list({ threadId: "t", ns, limit: 100 })) {
          threadState(stored, false);
          const { runId } = stored.checkpoint;
          const gap = { runId, threadId: "t", attempt: 1, kinds: eventKinds, afterSeq: 0, subgraphs: true };
          checkpointEvents(stored, gap);
        }
      }
    },
  };
}

/** Mutates either the line or a base64 payload inside it. */
function corruptLine(line: string, samples: readonly Uint8Array[], random: () => number): string {
  const payloads = [...line.matchAll(/"(AX[\w+/]*=*)"/g)];
  if (payloads.length === 0 || random() < 0.3)
    return decoder.decode(mutate([encoder.encode(line), ...samples], random));
  const { index, 1: base64 = "" } = payloads[randomInt(payloads.length, random)]!;
  const bytes = mutate([Buffer.from(base64, "base64")], random);
  return `${line.slice(0, index + 1)}${Buffer.from(bytes).toString("base64")}${line.slice(index + 1 + base64.length)}`;
}

async function exportSampleThread(): Promise<string[]> {
  const saver = new MemorySaver();
  const inner = new StateGraph({ answer: Annotation<string>() })
    .addNode("ask", (_state, { interrupt }) => ({ answer: interrupt<string>("go on?") }))
    .addEdge(START, "ask")
    .compile({ name: "inner" });
  const log = Annotation<string[], string[]>({ reducer: (all, more) => [...all, ...more], default: () => [] });
  const graph = new StateGraph({ log, count: Annotation<number>(), answer: Annotation<string>() })
    .addNode("say", ({ count = 0 }) => ({ log: [`${count} ${"x".repeat(50)}`], count: count + 1 }))
    .addNode("send", (input) => ({ log: [JSON.stringify(input)] }))
    .addNode("inner", inner)
    .addEdge(START, "say")
    .addConditionalEdges("say", ({ count }) => (count < 4 ? "say" : [new Send("send", { a: 1 }), "inner"]), [
      ...["say", "send", "inner"],
    ])
    .compile({ name: "talk", checkpointer: saver });
  await graph.invoke({ log: ["first"] }, { threadId: "t" });
  const lines: string[] = [];
  for await (const line of exportThread(saver, "t")) lines.push(line);
  return lines;
}

const serde = new JsonPlusSerializer();

export async function langgraphTargets(): Promise<Target<Uint8Array>[]> {
  const state = {
    messages: [new HumanMessage("hi")],
    set: new Set([1]),
    map: new Map([["a", /b/g]]),
    bytes: values[0],
  };
  const typed = await Promise.all([state, "text", new Error("why")].map((value) => serde.dumpsTyped(value)));
  const head = { v: 4, ts: "2026-01-01T00:00:00.000Z", versions: { a: 1 }, seen: { node: { a: 1 } } };
  const bodies = [packEnvelope(head, [await serde.dumpsTyped({ source: "loop", step: 1, parents: {} })])];
  const channels = typed.map(packValue);
  const location = { ns: "", checkpointId: "c", taskId: "t", path: "p" };
  const rows = toTaskWrites(
    location,
    typed.map((value, index) => ({ index, channel: "a", value })),
  );
  const stored = (body: Uint8Array, full: Uint8Array, pieces: Uint8Array[] = []): Checkpoint => ({
    ...{ threadId: "t", seq: 1, epoch: 1, ns: "", checkpointId: "c", parentId: null, runId: "r", step: 0 },
    ...{ versions: { a: 1 }, values: { a: full }, pieces: { a: pieces }, body },
  });
  const read = async (checkpoint: Checkpoint) => {
    await deserializeCheckpoint(checkpoint, readChannels(checkpoint), serde);
    await readMetadata(checkpoint, serde);
  };
  return [
    decoderTarget("LangGraph checkpoints", bodies, (bytes) => read(stored(bytes, channels[0]!))),
    decoderTarget("LangGraph channel values", channels, (bytes) => read(stored(bodies[0]!, bytes))),
    decoderTarget("LangGraph deltas", [createByteDelta(channels[0]!, channels[1]!)], (bytes) =>
      read(stored(bodies[0]!, channels[0]!, [bytes])),
    ),
    decoderTarget(
      "LangGraph pending writes",
      rows.map(({ data }) => data),
      (data) => readPendingWrites([{ ...rows[0]!, data }], serde),
    ),
    decoderTarget(
      "LangGraph wire values",
      typed.map(([, data]) => data),
      (bytes) => fromWire(["json", decoder.decode(bytes)]),
    ),
  ];
}

/** Returns a target for each reader of stored documents. */
export function documentTargets(): Target<Uint8Array>[] {
  const run = { graph: "g", input: { a: 1 } };
  const schedule = { scheduleId: "s", cron: "0 7 * * *", run, nextMs: 1 };
  const json = (value: unknown) => [encoder.encode(JSON.stringify(value))];
  const runs = { submit: () => Promise.reject(new Error("never called")) };
  return [
    decoderTarget("stored schedules", json({ format: 1, value: schedule }), (value) =>
      new Schedules({ documents: storeReturning(value), runs, ports: systemPorts }).list(),
    ),
    decoderTarget("stored residency rules", json({ format: 1, regions: ["eu"] }), (value) =>
      new ThreadRuleStore(storeReturning(value), systemPorts.ids).get("t"),
    ),
    decoderTarget("stored queue depths", [depthValue(3)], (value) => readQueueDepths(storeReturning(value))),
  ];
}

/** Returns a document store in which every key has this value. */
function storeReturning(value: Uint8Array): DocumentStore {
  const found: StoredDocument = { key: "any/s", version: "v", value };
  return {
    getDocument: async () => found,
    putDocument: async () => {},
    deleteDocument: async () => {},
    listDocuments: async () => [found],
  };
}
