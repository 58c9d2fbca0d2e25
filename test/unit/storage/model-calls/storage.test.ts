import { readFileSync } from "node:fs";
import { createOpenAI } from "@ai-sdk/openai";
import { expect, test, vi } from "vitest";
import { Agent, MemorySaver, type Saver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { ObservedModelCall } from "../../../../src/run/api/model-call.ts";
import { eachDocument } from "../../../../src/run/store/document-scans-and-updates.ts";
import { type ContentOptions, createContentRecorder } from "../../../../src/run/telemetry/tracing/content-recorder.ts";
import { summaryMessages } from "../../../../src/sdk/agent/context/summarize-messages.ts";
import { deleteModelCalls } from "../../../../src/storage/model-calls/delete-model-calls.ts";
import { ModelCallWriter } from "../../../../src/storage/model-calls/model-call-writer.ts";
import { readModelCall } from "../../../../src/storage/model-calls/read-model-call.ts";
import { maxPromptChars } from "../../../../src/storage/model-calls/serialize-call.ts";
import { ThreadHistory } from "../../../../src/storage/retention/deletion/thread-history.ts";
import { deleteThread, RegionalSaver, RunExpiry, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { collect } from "../../../support/collect.ts";
import { portsAt, seedRun } from "../../../support/data-api.ts";

const base = { provider: "p", model: "m", graph: "g", node: "n", prompt: [], settings: {} };
const user = (content: string) => ({ role: "user", content });
const history = Array.from({ length: 200 }, (_, index) => user(`<message ${index}>`));
const later = { ttlMs: 1_000, ports: portsAt(() => Date.now() + 3_600_000) };
const documentsOf = (saver: Saver) => collect(eachDocument(saver, "modelcall/"));
const dump = async (saver: Saver) => (await documentsOf(saver)).map(({ value }) => Buffer.from(value)).join("");
let lastId = 0;

/** Captures one call in a new run, and returns a function that reads it. */
async function capture(saver: Saver, call: Partial<ObservedModelCall>, options: ContentOptions = {}, zone = "") {
  const ids = { next: () => `id${++lastId}` };
  const { spec } = await seedRun(saver, { runId: zone + ids.next(), threadId: `${zone}t`, atMs: Date.now() });
  const writer = new ModelCallWriter(saver, spec, createContentRecorder(options)!, { ...systemPorts, ids });
  const callId = writer.capture(() => ({ ...base, ...call }))!;
  await writer.flush();
  return Object.assign(() => readModelCall(saver, spec, callId), { runId: spec.runId });
}

test("a thread stores each message once, even if its prompts are trimmed", async () => {
  const saver = new MemorySaver();
  await capture(saver, { prompt: history });
  const before = await dump(saver);
  const prompt = [user("summary"), ...history.slice(40), user("new")];
  const read = await capture(saver, { prompt });
  expect((await read()).prompt).toEqual(prompt);
  const after = await dump(saver);
  expect(after.match(/<message/g)).toHaveLength(history.length);
  expect(after.length - before.length).toBeLessThan(before.length / 5);
});

test("large messages come back exactly, and one over the limit is marked", async () => {
  const prompt = [user('😀"\n€'.repeat(30_000)), user("x".repeat(maxPromptChars)), user("last")];
  const read = await capture(new MemorySaver(), { prompt });
  expect((await read()).prompt).toEqual([prompt[0], expect.stringContaining("omitted"), prompt[2]]);
});

test("credentials are removed from settings, provider tools, warnings and errors", async () => {
  const saver = new MemorySaver();
  const login = { name: "login", inputSchema: { type: "object", properties: { password: { type: "string" } } } };
  const servers = [{ url: "https://me:HIDDEN@mcp.example/HIDDEN?k=HIDDEN", authorizationToken: "HIDDEN-2" }];
  const read = await capture(saver, {
    settings: { maxOutputTokens: 9, headers: { "x-own": "Basic HIDDEN-1" }, providerOptions: { a: { servers } } },
    tools: [login, { type: "provider", args: { authorization: "HIDDEN-3", api_key: "HIDDEN-4" } }],
    warnings: [{ message: "ignored HIDDEN-3" }],
    thrown: new Error("claude-3-5-sonnet-20241022: HIDDEN-1, sk-HIDDEN, HIDDEN0123456789abcdefghij, API key: HIDDEN"),
    client: createOpenAI({ apiKey: "unrelated" })("m"),
  });
  await capture(saver, { client: createOpenAI({ apiKey: "HIDDEN-5" })("m"), thrown: new Error("bad HIDDEN-5") });
  await capture(saver, {
    settings: { data_sources: [{ parameters: { connection_string: "HIDDEN" } }], apiKeys: ["HIDDEN"] },
  });
  await capture(saver, { thrown: { statusCode: 401, message: "HIDDEN is wrong" } });
  expect(await dump(saver)).not.toContain("HIDDEN");
  expect(await read()).toMatchObject({
    settings: { maxOutputTokens: 9 },
    tools: [login, { type: "provider" }],
    error: { message: expect.stringContaining("claude-3-5-sonnet-20241022") },
  });
});

test.each(["zq", "zq7", "zqzqzq", "z+q/7=", "zq-7.zq_7"])("the key %s is removed from any error", async (apiKey) => {
  const saver = new MemorySaver();
  const echo = (message: string) => ({ thrown: { statusCode: 400, message } });
  const text = `No model for ${apiKey} (?k=${encodeURIComponent(apiKey)})`;
  const reads = [
    await capture(saver, { ...echo(text), client: createOpenAI({ apiKey })("m") }),
    await capture(saver, { ...echo(text), settings: { apiKey } }),
  ];
  const unknown = await capture(saver, echo(`${apiKey} is not a valid key`));
  vi.stubEnv("VENDOR_API_KEY", apiKey);
  reads.push(await capture(saver, echo(text)).finally(vi.unstubAllEnvs));
  for (const read of reads) expect((await read()).error?.message).toBe("No model for [redacted] (?k=[redacted])");
  expect((await unknown()).error?.message).not.toContain(apiKey);
});

test("the error of a client that hides its key keeps only plain words, numbers and the model's name", async () => {
  const thrown = new Error("Rejected abc123: gpt-4o-mini takes 128000 tokens");
  const read = await capture(new MemorySaver(), { thrown, model: "gpt-4o-mini" });
  expect((await read()).error?.message).toBe("Rejected [redacted]: gpt-4o-mini takes 128000 tokens");
});

test("a run's own error does not quote the key either", async () => {
  const fetch = async () => Response.json({ error: { message: "Unknown caller abc123" } }, { status: 404 });
  const agent = Agent.builder("a")
    .llm(createOpenAI({ apiKey: "abc123", fetch, baseURL: "http://127.0.0.1:1" }).chat("m"))
    .build();
  await expect(agent.invoke("Hi")).rejects.toThrow("Unknown caller [redacted]");
});

test("a tool's redacted fields stay out of prompts, responses and summaries", async () => {
  const saver = new MemorySaver();
  const conversation = (secret: string) => {
    const [input, value] = [
      { card: secret, cents: 5 },
      { iban: secret, paid: true },
    ];
    const prompt = [
      { role: "assistant", content: [{ type: "tool-call", input }] },
      { role: "tool", content: [{ type: "tool-result", output: { type: "json", value } }] },
      { type: "ai", content: [{ type: "tool_use", input }], tool_calls: [{ name: "pay", args: input }] },
      { type: "tool", content: JSON.stringify(value) },
      { type: "tool", status: "error", content: secret },
    ];
    return { prompt, response: { content: [{ type: "tool-call", input: JSON.stringify(input) }] } };
  };
  const options = { redact: ["arguments.card", "result.iban"] };
  const read = await capture(saver, conversation("HIDDEN"), options);
  expect(await read()).toMatchObject(conversation("[redacted]"));
  await capture(saver, { prompt: summaryMessages("The card is HIDDEN.") }, options);
  expect(await dump(saver)).not.toContain("HIDDEN");
});

test("redaction covers prompts, JSON arguments, errors and transcripts", async () => {
  const saver = new MemorySaver();
  const options = { redact: ["**.card"] };
  const input = { card: "HIDDEN", note: "n".repeat(9_000) };
  const read = await capture(saver, { prompt: [{ input }], response: { input: JSON.stringify(input) } }, options);
  await capture(saver, { prompt: [user("HIDDEN")], quotesData: true, thrown: new Error("HIDDEN") }, options);
  expect(await dump(saver)).not.toContain("HIDDEN");
  expect((await read()).response).toEqual({ input: JSON.stringify({ ...input, card: "[redacted]" }) });
});

test("run expiry deletes a run's calls, and keeps the messages that later calls use", async () => {
  const saver = new MemorySaver();
  const readOld = await capture(saver, { prompt: [user("HIDDEN"), ...history], response: "HIDDEN" });
  const readNew = await capture(saver, { prompt: history });
  expect(await new RunExpiry(saver, later).sweep()).toBe(1);
  expect(await dump(saver)).not.toContain("HIDDEN");
  await expect(readOld()).rejects.toMatchObject({ code: "NotFound" });
  expect((await readNew()).prompt).toEqual(history);
});

test("a deletion that stops at any document leaves no gap in later calls", async () => {
  const prompt = history.slice(0, 20);
  for (let allowed = 0; allowed < prompt.length; allowed++) {
    const saver = new MemorySaver();
    await capture(saver, {});
    const { runId } = await capture(saver, { prompt });
    const remove = saver.deleteDocument.bind(saver);
    let left = allowed;
    saver.deleteDocument = (...args) => (left-- > 0 ? remove(...args) : Promise.reject(new Error("crash")));
    await expect(deleteModelCalls(saver, "t", [runId])).rejects.toThrow("crash");
    expect((await (await capture(saver, { prompt }))()).prompt).toEqual(prompt);
  }
});

test.each<[string, (saver: Saver) => Promise<unknown>]>([
  ["deletion", (saver) => deleteThread(saver, "eu::t")],
  ["pruning", (saver) => new ThreadHistory(saver, "eu::t", systemPorts).prune()],
  ["expiry after a crash", (saver) => saver.deleteThread("eu::t").then(() => new ThreadExpiry(saver, later).sweep())],
])("a thread's calls stay in its zone until its %s", async (_, action) => {
  const [eu, us] = [new MemorySaver({ zone: "eu" }), new MemorySaver({ zone: "us" })];
  const saver = new RegionalSaver({ eu, us });
  await capture(saver, { prompt: history }, {}, "eu::");
  expect([await dump(eu), await dump(us)]).toEqual([expect.stringContaining("<message 0>"), ""]);
  await action(saver);
  expect(await documentsOf(eu)).toEqual([]);
});

test("a call that is written during its thread's deletion removes itself", async () => {
  const saver = new MemorySaver();
  vi.spyOn(saver, "putDocument").mockImplementationOnce(async (put) => {
    await deleteThread(saver, "t");
    await saver.putDocument(put);
  });
  await capture(saver, { prompt: [user("late")] });
  expect(await documentsOf(saver)).toEqual([]);
});

test("a store failure loses only the call", async () => {
  const saver = new MemorySaver();
  await capture(saver, {});
  vi.spyOn(saver, "putDocument").mockRejectedValueOnce(new Error("disk full"));
  await expect((await capture(saver, { prompt: history }))()).rejects.toMatchObject({ code: "NotFound" });
  expect((await (await capture(saver, { prompt: history }))()).prompt).toEqual(history);
});

test("a call that release 0.3.0 stored stays readable", async () => {
  const saver = new MemorySaver();
  const fixture = readFileSync(new URL("../../../fixtures/documents/model-call.json", import.meta.url), "utf8");
  for (const { key, version, value } of JSON.parse(fixture))
    await saver.putDocument({ key, version, expected: null, value: Buffer.from(value) });
  const call = await readModelCall(saver, { threadId: "t", runId: "r" }, "id1");
  expect(call).toMatchObject({ model: "m", prompt: history.slice(0, 12), tools: [{ name: "ping" }], response: "ok" });
});
