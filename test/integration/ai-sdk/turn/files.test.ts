/** The long strings of a turn's input and messages, and responses that exceed one stored value. */
import { randomBytes } from "node:crypto";
import * as ai from "ai";
import { describe, expect, it, vi } from "vitest";
import { z } from "zod";
import { MemorySaver, type Saver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { eachDocument } from "../../../../src/run/store/document-scans-and-updates.ts";
import { connectTurn, durableTurn, generateText, streamText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { decodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { rewrapDocuments } from "../../../../src/storage/key-rotation/rewrap-documents.ts";
import { deleteThread, encrypted, erase, KeyRing, RunExpiry, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { exportThread, importThread } from "../../../../src/storage/transfer/mod.ts";
import { deleteUnusedFiles } from "../../../../src/storage/turn-files/delete-unused-files.ts";
import { TurnFiles } from "../../../../src/storage/turn-files/turn-files.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { sampled } from "../../../support/seed.ts";
import { expectWarnings } from "../../../support/warnings.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { serve } from "../durable/serve-agent.ts";
import { ann, armedFault, chunksOf, startApp, startCluster } from "./deploy-turn.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);
expectWarnings("Run failed", "replay-arguments-changed");

const randomText = (length: number) => randomBytes(length / 2).toString("hex");
const echo = (input: unknown) => input;
const lengthOf = ({ file = "" }: Wire) => file.length;

async function listPieces(saver: Saver): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of eachDocument(saver, "turnfile/", { omitValues: true }))
    if (key.includes("/file.")) keys.push(key);
  return keys;
}

it("an attachment is stored once for all turns, and reaches the model whole", async () => {
  const [store, model] = [new MemorySaver(), mockModel([[say("Seen.")]])];
  const { answer } = await startApp(
    async ({ messages }) =>
      streamText({ model, messages: await ai.convertToModelMessages(messages) }).toUIMessageStreamResponse({
        originalMessages: messages,
      }),
    {},
    { store },
  );
  const data = randomText(400_000);
  const messages: Wire[] = [
    {
      id: "0",
      role: "user",
      parts: [{ type: "file", mediaType: "application/pdf", url: `data:application/pdf;base64,${data}` }],
    },
  ];
  for (const text of ["1", "2", "3"]) {
    messages.push({ id: text, role: "user", parts: [{ type: "text", text }] });
    await chunksOf(answer({ messages }, ann));
  }
  expect(model.requests.map(({ prompt }) => JSON.stringify(prompt).includes(data))).toEqual([true, true, true]);
  expect(await listPieces(store)).toHaveLength(3);
  const lines = await collect(exportThread(store, "chat"));
  expect(lines.join().length).toBeLessThan(data.length * 1.6);
});

it("any text survives, in the body and in a cleanup handler", async () => {
  const cleanup = vi.fn();
  const long = "\u0000\ud800😀".repeat(60_000);
  const input = {
    texts: [long, long.replace("\ud800", "\ud801")],
    url: new URL(`data:,${randomText(20_000)}`),
    short: "a",
  };
  const { answer } = await startApp(({ fails, ...rest }) => (fails ? Promise.reject(new Error("No")) : rest), {
    cleanup,
  });
  expect(await answer(input, ann)).toEqual(input);
  await expect(answer({ ...input, fails: true }, ann)).rejects.toThrow("No");
  await vi.waitFor(() => expect(cleanup.mock.calls[0]![0]).toEqual({ ...input, fails: true }));
});

it("over 16 MiB of history that the body loads is kept for a replay", async () => {
  const fault = armedFault();
  const model = mockModel((_turn, { prompt }) => {
    if (model.requests.length === 1) fault.arm();
    return [say(String(JSON.stringify(prompt).length > 18_000_000))];
  });
  const load = () => (model.requests.length > 0 ? "Another history" : "page ".repeat(3_600_000));
  const { answer } = await startCluster(async () => (await generateText({ model, prompt: load() })).text, fault);
  expect([await answer({}), model.requests.length]).toEqual(["true", 2]);
});

it("refuses an input of over 16 MiB that files cannot shrink", async () => {
  const file = "a".repeat(17 * 1024 * 1024);
  const { answer } = await startApp(lengthOf);
  const parts = Array(1_100).fill(file.slice(0, 16_000));
  expect(await answer({ parts })).toBe(0);
  await expect(answer({ parts: { ...parts } })).rejects.toEqual(invalidField("input", "many values as a list"));
  const remote = await connectTurn("chat", await serve(durableTurn({ name: "chat" }, lengthOf).graph));
  await expect(remote({ file })).rejects.toEqual(invalidField("input", "input.file"));
});

it("uses files in a store that already has runs", async () => {
  const store = new MemorySaver();
  await durableTurn({ name: "earlier", checkpointer: store }, echo)({});
  const { answer } = await startApp(lengthOf, {}, { store });
  expect(await answer({ file: randomText(20_000) })).toBe(20_000);
  expect(await listPieces(store)).toHaveLength(1);
});

describe("a long list", () => {
  const items = Array.from({ length: 600 }, (_, index) => ({ index, text: randomText(1_000) }));

  it("reaches the body whole, with the lists, files and values that its items hold", async () => {
    const rich = { at: new Date(0), bytes: new Uint8Array(20_000), file: randomText(20_000), items, none: undefined };
    const { answer } = await startApp(echo);
    expect(await answer([rich, ...items], ann)).toEqual([rich, ...items]);
  });

  it("keeps the files that only its blocks refer to when an earlier turn expires", async () => {
    const store = new MemorySaver();
    const { answer } = await startApp(lengthOf, {}, { store });
    const history = [randomText(20_000), ...items];
    await answer({ history, file: randomText(20_000) }, ann);
    await answer({ history: [...history, "More"] }, { ...ann, runId: "last" });
    const count = (await listPieces(store)).length;
    const clock = { ...systemPorts.clock, wallMs: () => Date.now() + 60_000 };
    expect(await new RunExpiry(store, { ttlMs: 1_000, ports: { ...systemPorts, clock } }).sweep()).toBe(1);
    expect(await listPieces(store)).toHaveLength(count - 1);
    const input = decodeValue((await store.getRun("last"))!.spec.input);
    const files = new TurnFiles(store, systemPorts, { threadId: "chat", owners: [] });
    expect(await files.unpack(input)).toEqual({ history: [...history, "More"] });
  });

  it("joins the unfinished turn whose items have their keys in another order", async () => {
    const [store, gate] = [new MemorySaver(), Promise.withResolvers<void>()];
    const body = vi.fn(() => new Response(new ReadableStream({ pull: (it) => gate.promise.then(() => it.close()) })));
    const { answer } = await startApp(body, {}, { store });
    const first = await answer(items, ann);
    const second = await answer(
      items.map(({ index, text }) => ({ text, index })),
      ann,
    );
    gate.resolve();
    await Promise.all([first.text(), second.text()]);
    expect(body).toHaveBeenCalledOnce();
  });
});

describe("files", () => {
  const [first, second] = [randomText(20_000), randomText(20_000)];

  it("go with the last run that refers to them, and with their thread", async () => {
    const store = new MemorySaver();
    const { answer } = await startApp(lengthOf, {}, { store });
    for (const input of [{ first, second }, { file: second }]) await answer(input, ann);
    const clock = { ...systemPorts.clock, wallMs: () => Date.now() + 60_000 };
    expect(await new RunExpiry(store, { ttlMs: 1_000, ports: { ...systemPorts, clock } }).sweep()).toBe(1);
    expect(await listPieces(store)).toHaveLength(1);
    expect(await answer({ file: first }, ann)).toBe(first.length);
    await deleteThread(store, "chat");
    expect(await store.listDocuments({ prefix: "turnfile/", limit: 10 })).toEqual([]);
  });

  it("do not keep a repeated runId from finding its turn after another file has expired", async () => {
    const [store, body] = [new MemorySaver(), vi.fn(lengthOf)];
    const { answer } = await startApp(body, {}, { store });
    const input = { file: second, history: Array.from({ length: 30 }, () => randomText(1_000)) };
    const repeated = { ...ann, runId: "run" };
    await answer({ file: first }, ann);
    await answer(input, repeated);
    const clock = { ...systemPorts.clock, wallMs: () => Date.now() + 60_000 };
    expect(await new RunExpiry(store, { ttlMs: 1_000, ports: { ...systemPorts, clock } }).sweep()).toBe(1);
    const pieces = await listPieces(store);
    expect(await answer(input, repeated)).toBe(second.length);
    await expect(answer({ ...input, file: first }, repeated)).rejects.toEqual(errorWith("AlreadyExists"));
    await expect(answer(input, { ...repeated, user: "ben" })).rejects.toEqual(errorWith("AlreadyExists"));
    expect([body.mock.calls.length, await listPieces(store)]).toEqual([2, pieces]);
  });

  it.each(["before", "after"])(
    "survive a deletion that misses their reuse, and ends %s the turn is accepted",
    async (when) => {
      const store = new MemoryStore();
      const [saver, deleter]: Wire[] = [new MemorySaver({ store }), new MemorySaver({ store })];
      const attribution = { threadId: "chat", owners: [] };
      await new TurnFiles(saver, systemPorts, attribution).pack(first);
      const files = new TurnFiles(saver, systemPorts, attribution);
      const reference = await files.pack(first);
      const [marked, accepted] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
      const remove = deleter.deleteDocument.bind(deleter);
      deleter.deleteDocument = async (...args: unknown[]) => {
        marked.resolve();
        await accepted.promise;
        await remove(...args);
      };
      const deletion = deleteUnusedFiles(deleter, "chat", []);
      await marked.promise;
      if (when === "before") await Promise.all([accepted.resolve(), deletion]);
      const graph = durableTurn({ name: "chat", checkpointer: saver }, lengthOf).graph;
      const { end } = await graph.start({ file: reference }, { threadId: "chat", runId: "run" }, []);
      await files.confirm("run");
      await Promise.all([accepted.resolve(), deletion]);
      expect((await end).status).toBe("succeeded");
      expect(await new TurnFiles(saver, systemPorts, attribution).unpack(reference)).toBe(first);
    },
  );

  it.each(["deleteThread", "expire"])(
    "survive a %s that a new turn overtakes, if that turn uses them",
    async (method) => {
      const store = new MemoryStore();
      const [saver, deleter]: Wire[] = [new MemorySaver({ store }), new MemorySaver({ store })];
      const { answer, app } = await startApp(lengthOf, {}, { store: saver });
      await answer({ first, second }, ann);
      const removeRuns = deleter[method].bind(deleter);
      deleter[method] = async (...args: unknown[]) => {
        const result = await removeRuns(...args);
        await answer({ file: second }, { ...ann, runId: "run" });
        return result;
      };
      const clock = { ...systemPorts.clock, wallMs: () => Date.now() + 60_000 };
      if (method === "deleteThread") await deleteThread(deleter, "chat");
      else await new ThreadExpiry(deleter, { ttlMs: 1_000, ports: { ...systemPorts, clock } }).sweep();
      await app.close();
      const input = decodeValue((await saver.getRun("run")).spec.input);
      const files = new TurnFiles(saver, systemPorts, { threadId: "chat", owners: [] });
      expect(await files.unpack(input)).toEqual({ file: second });
      expect(await listPieces(saver)).toHaveLength(1);
    },
  );

  it("are not written to a store that the turn's rule excludes", async () => {
    const store = new MemorySaver({ region: "us-east-1" });
    const { answer } = await startApp(lengthOf, {}, { store, region: "us-east-1" });
    const put = vi.spyOn(store, "putDocument");
    await expect(answer({ file: first }, { ...ann, residency: "eu" })).rejects.toEqual(errorWith("ResidencyViolation"));
    expect(put.mock.calls.filter(([{ key }]) => key.startsWith("turnfile/"))).toEqual([]);
  });

  it("are removed after a refused admission, and erased with their user if no run was accepted", async () => {
    const store = new MemorySaver();
    const { answer } = await startApp(lengthOf, {}, { store });
    await answer({}, { ...ann, runId: "run" });
    await expect(answer({ file: first }, { ...ann, runId: "run" })).rejects.toEqual(errorWith("AlreadyExists"));
    expect(await listPieces(store)).toEqual([]);
    await new TurnFiles(store, systemPorts, { threadId: "unstarted", owners: [{ user: "ann" }] }).pack(first);
    await erase(store, { user: "ann" });
    expect(await store.listDocuments({ prefix: "turnfile/", limit: 10 })).toEqual([]);
  });

  it("have other names in each thread, and move to a new encryption key", async () => {
    const plain = new MemorySaver();
    const [oldKey, newKey] = ["old", "new"].map((id) => `${id}:${randomBytes(32).toString("base64")}`);
    const withKeys = (keys: string) => encrypted(plain, { keys: KeyRing.parse(keys, "keys") });
    const pack = (saver: Saver, threadId: string) =>
      new TurnFiles(saver, systemPorts, { threadId, owners: [] }).pack(first);
    const references = [await pack(withKeys(oldKey!), "a"), await pack(withKeys(oldKey!), "b")];
    expect(references[0]).not.toEqual(references[1]);
    await rewrapDocuments(withKeys(`${newKey},${oldKey}`), systemPorts);
    expect(
      await new TurnFiles(withKeys(newKey!), systemPorts, { threadId: "a", owners: [] }).unpack(references[0]),
    ).toBe(first);
  });

  it("move with their thread, so that its failed turn can continue", async () => {
    const [source, target] = [new MemorySaver(), new MemorySaver()];
    const failing = durableTurn({ name: "chat", checkpointer: source }, () => Promise.reject(new Error("No")));
    await expect(failing({ file: first }, ann)).rejects.toThrow("No");
    await importThread(target, exportThread(source, "chat"), { threadId: "copy" });
    expect(
      await durableTurn({ name: "chat", checkpointer: target }, echo).graph.invoke(null, { threadId: "copy" }),
    ).toEqual({ file: first });
    await erase(target, { user: "ann" });
    expect(await listPieces(target)).toEqual([]);
  });
});

it.each(sampled(["in sequence", "in one step"], 1))(
  "tool results of over 16 MiB %s succeed, and can be collected",
  async (how) => {
    const calls = ["a", "b", "c"].map((id) => call(id, "read"));
    const model = mockModel([...(how === "in sequence" ? calls.map((each) => [each]) : [calls]), [say("Done")]]);
    const tools = { read: { inputSchema: z.object({}), execute: async () => "x".repeat(6_000_000) } };
    const { answer, app } = await startApp(() =>
      streamText({ model, tools, prompt: "Go", stopWhen: ai.isStepCount(5) }).toUIMessageStreamResponse(),
    );
    const sizesIn = async (response: Promise<Response>) =>
      (await chunksOf(response)).flatMap(({ output, delta, errorText }) => output?.length ?? delta ?? errorText ?? []);
    const expected = [6_000_000, 6_000_000, 6_000_000, "Done"];
    expect(await sizesIn(answer({}, { ...ann, runId: "run" }))).toEqual(expected);
    expect((await app.runs.wait("run")).run.status).toBe("succeeded");
    expect(await sizesIn(answer.resume("chat", { user: "ann" }, { runId: "run" }))).toEqual(expected);
  },
);
