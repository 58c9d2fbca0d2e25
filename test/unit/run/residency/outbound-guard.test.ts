// @isolate the guard replaces the global fetch
import { createAnthropic } from "@ai-sdk/anthropic";
import { createOpenAI } from "@ai-sdk/openai";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import {
  Agent,
  Annotation,
  configureOutbound,
  MemorySaver,
  mcpTools,
  START,
  StateGraph,
  tool,
  workflow,
} from "../../../../src/mod.ts";
import { ambientRun } from "../../../../src/run/residency/ambient-run.ts";
import { auditRun } from "../../../../src/run/residency/audit/audit-runs.ts";
import { checkRequest } from "../../../../src/run/residency/outbound/check-request.ts";
import { HostRegions } from "../../../../src/run/residency/outbound/host-regions.ts";
import { maxAuditedHosts } from "../../../../src/run/residency/outbound/record-outbound-event.ts";
import { toEmbeddingIndex } from "../../../../src/storage/long-term-store/langchain-embeddings.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { startRecordingServer } from "../../../support/network/recording-server.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("the request was not sent", "compatibility: maxOutputTokens");

const region = "eu-west-1";
const answer = {
  type: "message",
  content: [{ type: "text", text: "Noted" }],
  stop_reason: "end_turn",
  usage: { input_tokens: 1, output_tokens: 1 },
};
const euAgent = () => Agent.builder("a").region(region).residency("eu");

async function runAndAudit(work: () => Promise<unknown>, checkpointer = new MemorySaver({ region })) {
  await new StateGraph({ unused: Annotation() })
    .addNode("work", () => work().then(() => ({})))
    .addEdge(START, "work")
    .compile({ name: "g", region, checkpointer })
    .invoke({}, { threadId: "t", runId: "r", residency: "eu" })
    .catch((error) => expect(error).toEqual(errorWith("ResidencyViolation", { reason: "outbound-guard" })));
  return (await auditRun(checkpointer, "r"))!;
}

test.each([
  ["https://API.example./v1", "a"],
  ["https://api.example:8443", "b"],
  ["https://x.y.api.example", "c"],
  ["https://bücher.example", "d"],
  ["http://bücher.example", undefined],
  ["http://[::1]:80", "e"],
  ["https://notapi.example", undefined],
  ["https://api.example@other.example", undefined],
])("the host table places %s in %s", (url, expected) => {
  const hosts = new HostRegions(
    "api.example=a, api.example:8443=b,*.api.example=c,Bücher.example:443=d,[::1]=e,",
    "hosts",
  );
  expect(hosts.regionOf(new URL(url))).toBe(expected);
});

test.each([
  ["localhost:1=a", "http://127.0.0.1:1", "a"],
  ["127.0.0.1=a", "http://[::1]:2", "a"],
  ["[::1]:1=a", "http://LOCALHOST.:1", "a"],
  ["127.0.0.1=a,localhost:1=b", "http://127.0.0.1:1", "b"],
  ["127.0.0.1=a,localhost=b", "http://localhost", "b"],
  ["localhost:1=a", "http://127.0.0.1:2", undefined],
  ["localhost=a", "http://localhost.example", undefined],
])("the names of the loopback host are one host: %s places %s in %s", (table, url, expected) => {
  expect(new HostRegions(table, "hosts").regionOf(new URL(url))).toBe(expected);
});

test("rejects invalid settings", () => {
  for (const text of ["a", "a=", "=eu", "*=eu", "https://a=eu", "a/v1=eu", "a:99999=eu", "a=eu=us", "a=eu,A=us"])
    expect(() => new HostRegions(text, "hosts"), text).toThrow(invalidField("hosts"));
  expect(() => configureOutbound({ guard: "true" as never })).toThrow(invalidField("guard"));
});

test.each([
  ["enforce", { status: "failed", refusals: 1, reasons: [] }, 1],
  ["report", { status: "succeeded", refusals: 0, reasons: ["outside-host"] }, 2],
  ["off", { status: "succeeded", refusals: 0, reasons: [] }, 0],
] as const)("in mode %s, the audit lists each contacted host once", async (guard, expected, listed) => {
  await using eu = await startRecordingServer();
  await using other = await startRecordingServer();
  using _ = configureOutbound({ guard, hosts: { [eu.host]: "eu" } });
  const finding = await runAndAudit(async () => {
    for (const { url } of [eu, eu, other]) await fetch(`${url}/secret`);
  });
  expect(finding).toMatchObject(expected);
  expect(finding.hosts ?? []).toEqual([eu.host, other.host].slice(0, listed));
  expect(other.requests).toHaveLength(guard === "enforce" ? 0 : 1);
  expect(JSON.stringify(finding)).not.toContain("secret");
});

test("warns once about a host that a run's background sender cannot reach, and names the setting", async () => {
  await using collector = await startRecordingServer();
  using _ = configureOutbound({ guard: "enforce" });
  using warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  await runAndAudit(() => Promise.allSettled([fetch(collector.url), fetch(collector.url)]));
  expect(warn.mock.calls.map(([message]) => message)).toEqual([
    expect.stringContaining(`add ${collector.host}=REGION to AGENTMATIC_HOST_REGIONS`),
  ]);
});

test("does not take the diagnostics of Bun's fetch for an unrecognized copy of undici", async () => {
  vi.resetModules();
  const { warnOfUnpatchedUndici } = await import("../../../../src/run/globals/outbound/keep-undici-context.ts");
  const subscribe = vi.fn();
  const builtins = { "node:diagnostics_channel": { subscribe } };
  using _ = vi.spyOn(process, "getBuiltinModule").mockImplementation((name) => Reflect.get(builtins, name));
  vi.stubGlobal("Bun", {});
  warnOfUnpatchedUndici();
  vi.unstubAllGlobals();
  expect(subscribe).not.toHaveBeenCalled();
  warnOfUnpatchedUndici();
  expect(subscribe).toHaveBeenCalledOnce();
});

test("a violation is audited even after the limit of listed hosts", async () => {
  using _ = configureOutbound({ guard: "report", hosts: { "*.inside.test": "eu" } });
  const hosts = [...Array.from({ length: 2 * maxAuditedHosts }, (_, index) => `h${index}.inside.test`), "outside.test"];
  const finding = await runAndAudit(async () => {
    for (const host of hosts) await checkRequest(new URL(`https://${host}`)).recorded;
  });
  expect(finding.hosts).toHaveLength(maxAuditedHosts + 1);
  expect(finding.reasons).toEqual(["outside-host"]);
});

test("leaves the requests of a custom saver alone", async () => {
  await using database = await startRecordingServer();
  using _ = configureOutbound({ guard: "enforce" });
  const saver = new MemorySaver({ region });
  const commit = saver.commit.bind(saver);
  saver.commit = (batch) => fetch(database.url).then(() => commit(batch));
  expect(await runAndAudit(async () => {}, saver)).toMatchObject({ status: "succeeded", refusals: 0 });
  expect(database.requests).not.toEqual([]);
});

test("leaves a custom saver alone when a task signals, cancels, follows or invokes another run", async () => {
  const saver = new MemorySaver({ region });
  const guardedCalls: string[] = [];
  for (const store of [saver, saver.waits]) {
    for (const name of Object.getOwnPropertyNames(Object.getPrototypeOf(store))) {
      const method: unknown = Reflect.get(store, name);
      if (typeof method !== "function" || name === "constructor") continue;
      Reflect.set(store, name, (...args: unknown[]) => {
        if (ambientRun()?.residency) guardedCalls.push(name);
        return method.apply(store, args);
      });
    }
  }
  const job = workflow({ name: "job", key: (key: string) => key }, (_: string, ctx) => ctx.waitForSignal("go"));
  const order = workflow({ name: "order", concurrency: 1 }, (_: number, ctx) => ctx.waitForSignal("go"));
  const manage = async (): Promise<string[]> => {
    await app.graphs.job.submit("k", { runId: "job" });
    const invoked = app.graphs.order.invoke(0, { threadId: "order", runId: "order" });
    await vi.waitFor(async () => expect(await app.runs.get("order")).toMatchObject({ status: "interrupted" }));
    await app.graphs.order.signal("order", "go");
    await invoked;
    await collect(app.runs.join("order"));
    return await app.graphs.job.cancel({ key: "k" });
  };
  const main = workflow("main", (_: number, ctx) => ctx.task("manage", manage));
  const app = await inApp({ job, order, main }, saver, undefined, { region });
  expect(await app.graphs.main.invoke(0, { threadId: "main", residency: "eu" })).toEqual(["job"]);
  expect(guardedCalls).toEqual([]);
});

test("the table gives models, MCP servers and embeddings their region, also without the guard", async () => {
  await using eu = await startRecordingServer(answer);
  await using other = await startRecordingServer();
  using _ = configureOutbound({ guard: "off", hosts: { [eu.host]: "eu" } });
  const agent = euAgent().llm(createOpenAI({ baseURL: other.url, apiKey: "k" }).chat("m"));
  await expect(agent.build().invoke("hi")).rejects.toThrow(errorWith("ResidencyViolation", {}, `${other.host}=REGION`));
  agent.fallbacks([createAnthropic({ baseURL: eu.url, apiKey: "k" })("m")]);
  expect((await agent.build().invoke("hi")).text).toBe("Noted");
  expect(other.requests).toEqual([]);

  const client = {
    transport: new StreamableHTTPClientTransport(new URL(eu.url)),
    listTools: async () => ({ tools: [{ name: "t", inputSchema: {} }] }),
    callTool: async () => ({}),
  };
  expect(await mcpTools(client)).toMatchObject([{ region: "eu" }]);
  const embeddings = { baseUrl: eu.url, embedDocuments: async () => [], embedQuery: async () => [] };
  expect(toEmbeddingIndex({ embeddings }).region).toBe("eu");
});

test("fails the run of a wrongly declared model, and of a tool whose client wraps the error", async () => {
  await using us = await startRecordingServer(answer);
  using _ = configureOutbound({ guard: "enforce", hosts: { [us.host]: "us" } });
  const execute = () => fetch(us.url).catch((cause) => Promise.reject(new Error("Connection error", { cause })));
  const tools = [tool({ name: "look", description: "Looks", input: z.object({}), execute })];
  for (const model of [
    createAnthropic({ baseURL: us.url, apiKey: "k" })("m"),
    scriptedModel([toolCall("look", {}), "done"]),
  ])
    await expect(euAgent().llm(model, { region }).tools(tools).build().invoke("hi")).rejects.toThrow(
      errorWith("ResidencyViolation", { host: us.host }),
    );
  expect(us.requests).toEqual([]);
});

test.each(["enforce", "pinned"] as const)(
  "%s sends to an approved transfer, and to no other host of its region",
  async (guard) => {
    await using vendor = await startRecordingServer(answer);
    await using other = await startRecordingServer();
    await using eu = await startRecordingServer();
    using _ = configureOutbound({
      guard,
      hosts: { [vendor.host]: "us:transfer", [other.host]: "us", [eu.host]: "eu:transfer" },
    });
    vi.stubEnv("AGENTMATIC_REGION", region);
    using _env = { [Symbol.dispose]: () => void vi.unstubAllEnvs() };
    const finding = await runAndAudit(async () => {
      for (const { url } of [vendor, vendor, eu, other]) await fetch(url);
    });
    expect(finding).toMatchObject({ transfers: [{ host: vendor.host, region: "us" }], hosts: [eu.host], problems: [] });
    expect([vendor.requests.length, other.requests.length]).toEqual([2, 0]);
  },
);

test("a model may be an approved transfer only while the guard records it", async () => {
  await using vendor = await startRecordingServer(answer);
  const hosts = { [vendor.host]: "us:transfer" };
  const ask = () =>
    euAgent()
      .llm(createAnthropic({ baseURL: vendor.url, apiKey: "k" })("m"))
      .build()
      .invoke("hi");
  {
    using _ = configureOutbound({ guard: "off", hosts });
    await expect(ask()).rejects.toThrow(errorWith("ResidencyViolation"));
  }
  using _ = configureOutbound({ guard: "enforce", hosts });
  expect((await ask()).text).toBe("Noted");
  expect(vendor.requests).toHaveLength(1);
});

test("only the most specific entry can approve a transfer, and it needs a region", () => {
  const hosts = new HostRegions("*.vendor.example=us:transfer,logs.vendor.example=us", "hosts");
  const isApproved = (host: string) => hosts.isApprovedTransfer(new URL(`https://${host}.vendor.example`));
  expect([isApproved("api"), isApproved("logs")]).toEqual([true, false]);
  for (const value of [":transfer", "us:approved"])
    expect(() => new HostRegions({ "a.example": value }, "hosts")).toThrow(invalidField("hosts"));
});
