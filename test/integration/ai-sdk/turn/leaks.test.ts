// @isolate It installs process-wide telemetry.
/** Who may call a turn, and what its spans hold. */
import { Auth } from "@langchain/langgraph-sdk/auth";
import { trace } from "@opentelemetry/api";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import * as ai from "ai";
import { expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { startTelemetry } from "../../../../adapters/node/mod.ts";
import { connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { durableTurn, streamText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { expectWarnings } from "../../../support/warnings.ts";
import { startCluster } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { ann, chunksOf, startApp } from "./deploy-turn.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);
expectWarnings("All users share the store routes");

it("an end user cannot run a turn as a graph through the URL client", async () => {
  const body = vi.fn(() => "done");
  const { app } = await startApp(body);
  const connectAs = (user?: string) => {
    const handler = app.handler({
      access: async () => ({ subject: "token", actions: ["read", "run"], ...(user && { user }) }),
    });
    return connectGraph("chat", {
      url: "http://localhost",
      token: "token",
      fetch: (url, init) => handler(new Request(url, init)),
    });
  };
  const [graph, options] = [await connectAs("ben"), { threadId: "user:ben/chat:1" }];
  const refusal = errorWith("PermissionDenied", { field: "graph" });
  await expect(graph.invoke({ userId: "ann" }, options)).rejects.toEqual(refusal);
  await expect(graph.submit({ userId: "ann" }, options)).rejects.toEqual(refusal);
  expect(body).not.toHaveBeenCalled();
  expect(await (await connectAs()).invoke({ userId: "ann" }, { threadId: "chat" })).toBe("done");
});

it("an end user cannot run or schedule a turn through the LangGraph API", async () => {
  const body = vi.fn(() => ({ done: true }));
  const cluster = await startCluster([durableTurn({ name: "turn" }, body).graph]);
  onTestFinished(() => cluster.close());
  const auth = new Auth().authenticate(() => ({ identity: "ben", permissions: [] }));
  const { runs, crons } = cluster.replica({ auth }).client();
  const input = { userId: "ann" };
  await expect(runs.wait(null, "turn", { input })).rejects.toMatchObject({ status: 403 });
  await expect(crons.create("turn", { input, schedule: "0 0 1 1 *" })).rejects.toMatchObject({ status: 403 });
  expect(body).not.toHaveBeenCalled();
});

it.each([
  [["messages[].content", "**.email"], []],
  [[], ["a-question", "an-address", "an-answer"]],
])("with the redaction %j, a turn's spans hold %j", async (redact, expected) => {
  const exporter = new InMemorySpanExporter();
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
  onTestFinished(() => {
    trace.disable();
    Reflect.deleteProperty(globalThis, Symbol.for("agentmatic.contentOptions"));
  });
  await startTelemetry({ content: "full", redact });
  const model = mockModel([[call("c1", "look")], [say("an-answer")]]);
  const tools = { look: { inputSchema: z.object({}), execute: async () => ({ email: "an-address" }) } };
  const { answer, app } = await startApp(async ({ messages }) =>
    streamText({
      model,
      tools,
      messages: await ai.convertToModelMessages(messages),
      stopWhen: ai.isStepCount(3),
    }).toUIMessageStreamResponse({ headers: { "set-cookie": "a-cookie" } }),
  );
  await chunksOf(answer({ messages: [{ id: "m", role: "user", parts: [{ type: "text", text: "a-question" }] }] }, ann));
  await app.close();
  const spans = JSON.stringify(exporter.getFinishedSpans().map(({ attributes }) => attributes));
  expect(spans).toContain("gen_ai.output.messages");
  expect(["a-question", "an-address", "an-answer", "a-cookie"].filter((text) => spans.includes(text))).toEqual(
    expected,
  );
});
