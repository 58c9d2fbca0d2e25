/** What a page shows of a turn through `turnFetch` and `turnHandler`. test/e2e/serve/turn-page.test.ts kills real processes. */
import * as ai from "ai";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { systemPorts } from "../../../../src/ports.ts";
import { turnFetch } from "../../../../src/sdk/ai-sdk/client/mod.ts";
import {
  connectTurn,
  createUIMessageStream,
  durableTurn,
  streamText,
  type TurnClient,
  turnHandler,
} from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { sampled } from "../../../support/seed.ts";
import { until as waitUntil } from "../../../support/wait.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { serve } from "../durable/serve-agent.ts";
import { armedFault, Page, startApp, startCluster } from "./deploy-turn.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);

const header = "x-agentmatic-turn";
const inputSchema = z.object({});
const until = (condition: () => unknown) => waitUntil(condition, { what: String(condition) });

/** The first turn calls the browser's `locate`. The second calls its `paint` and the server's `book`, and then answers. */
function createTrip({ holds = false } = {}) {
  const [gate, log] = [Promise.withResolvers<void>(), [] as string[]];
  onTestFinished(() => gate.resolve());
  const model = mockModel([
    [say("Where?"), call("c1", "locate")],
    [call("c2", "paint"), call("c3", "book")],
    [say("It is done.")],
  ]);
  const body = async ({ messages: uiMessages }: Wire) => {
    const messages = await ai.convertToModelMessages(uiMessages);
    const execute = ({ writer }: Wire) => {
      const book = async (_input: unknown, { abortSignal }: Wire) => {
        abortSignal.addEventListener("abort", () => log.push("aborted"));
        log.push("booking");
        if (holds) await gate.promise;
        return "booked";
      };
      const tools = { locate: { inputSchema }, paint: { inputSchema }, book: { inputSchema, execute: book } };
      if (messages.length > 1) writer.write({ type: "data-note", data: "note" });
      const result = streamText({ model, messages, tools, stopWhen: ai.isStepCount(5) });
      writer.merge(result.toUIMessageStream());
    };
    return ai.createUIMessageStreamResponse({
      stream: createUIMessageStream({ execute, generateId: () => "answer", originalMessages: uiMessages }),
    });
  };
  return { body, log, open: gate.resolve, isBooking: () => until(() => log.includes("booking")) };
}

/** A page and the routes of its chat. `intercept` stands for the network between them. */
function openPage(
  answer: TurnClient<Wire, Response>,
  { threadId = "chat", maxRetries = 20, messages = [] as Wire[], headers = async () => ({}) } = {},
) {
  const handler = turnHandler(answer, { authorize: () => ({ user: "ann", threadId }) });
  const route = async (request: Request) =>
    request.method === "POST" ? await answer(await request.json(), { user: "ann", threadId }) : await handler(request);
  const network = {
    methods: [] as string[],
    tokens: [] as (string | null)[],
    intercept: (_method: string, send: () => Promise<Response>): Promise<Response> => send(),
  };
  const fetch = turnFetch({
    maxRetries,
    headers,
    fetch(url, init) {
      network.tokens.push(new Headers(init!.headers).get("authorization"));
      network.methods.push(init!.method!);
      return network.intercept(init!.method!, () => route(new Request(`http://localhost${url}`, init)));
    },
  });
  const ran: string[] = [];
  const page: Page = new Page({ fetch }, messages, ({ toolCall: { toolName: tool, toolCallId } }) => {
    if (tool !== "book" && ran.push(tool))
      void page.addToolOutput({ tool, toolCallId, output: tool === "paint" ? "painted" : "located" });
  });
  return { page, fetch, network, ran };
}

/** Breaks the connection after this many events. */
function cutAfter(response: Response, events: number, onCut: () => void = () => undefined): Response {
  async function* read() {
    for await (const text of response.body!.pipeThrough(new TextDecoderStream()))
      for (const event of text.split(/(?<=\n\n)/)) {
        if (events-- === 0) {
          onCut();
          throw new TypeError("network error");
        }
        yield new TextEncoder().encode(event);
      }
  }
  return new Response((ReadableStream as Wire).from(read()), response);
}

const firstPart = "Where? | located | note | painted";

describe("turnFetch", () => {
  it.each(sampled([0, 1, 2], 1))("shows the answer once after a cut at any event (offset %i)", async (offset) => {
    const { answer } = await startApp(createTrip().body);
    for (let [events, wasCut] = [offset, true]; wasCut; events += 3) {
      const { page, network, ran } = openPage(answer, { threadId: `chat ${events} ü` });
      wasCut = false;
      const onCut = () => {
        wasCut = true;
      };
      network.intercept = async (method, send) => (method === "POST" ? cutAfter(await send(), events, onCut) : send());
      await page.sendMessage({ text: "Go" });
      await page.sendMessage();
      await page.sendMessage();
      const shown = `${firstPart} | booked | note | It is done.`;
      expect([page.error, page.transcript, ran], `event ${events}`).toEqual([
        undefined,
        ["Go", shown],
        ["locate", "paint"],
      ]);
    }
  });

  it("gives a reloaded page the continued message whole, wherever its connection is cut", async () => {
    const trip = createTrip({ holds: true });
    const { answer } = await startApp(trip.body);
    const first = openPage(answer);
    await first.page.sendMessage({ text: "Go" });
    void first.page.sendMessage();
    await trip.isBooking();
    const pages = [0, 1, 4, 9, 14].map((events) => {
      const opened = openPage(answer, { messages: first.page.messages.slice(0, 1) });
      opened.network.intercept = async (_method, send) =>
        opened.network.methods.length === 1 ? cutAfter(await send(), events) : send();
      return { ...opened, resumed: opened.page.resumeStream() };
    });
    await until(() => pages.every(({ page }) => page.transcript[1]?.startsWith(firstPart)));
    trip.open();
    for (const { page, ran, resumed } of pages) {
      await resumed;
      expect([page.error, page.transcript[1], ran]).toEqual([undefined, `${firstPart} | booked`, ["paint"]]);
    }
  });

  it("waits out 502s, and collects a turn that has ended beyond its retries", async () => {
    const { answer } = await startApp(createTrip().body);
    const { page, network } = openPage(answer, { maxRetries: 2 });
    network.intercept = async (method, send) =>
      method === "POST" ? cutAfter(await send(), 3) : new Response("", { status: 502 });
    await page.sendMessage({ text: "Go" });
    expect([page.error?.message, network.methods]).toEqual([expect.stringContaining("502"), ["POST", "GET", "GET"]]);
    await until(async () => (await answer.resume("chat", { user: "ann" })).status === 204);
    network.intercept = (_method, send) => send();
    await page.resumeStream();
    expect([page.error, page.transcript]).toEqual([undefined, ["Go", "Where? | located"]]);
  });

  it("reconnects and stops with a current token", async () => {
    const trip = createTrip({ holds: true });
    let issued = 0;
    const headers = async () => ({ Authorization: `token ${++issued}` });
    const { page, fetch, network } = openPage((await startApp(trip.body)).answer, { headers });
    await page.sendMessage({ text: "Go" });
    network.intercept = async (method, send) => (method === "POST" ? cutAfter(await send(), 2) : send());
    const sent = page.sendMessage();
    await until(() => network.methods.includes("GET"));
    await Promise.all([fetch.stop(page.id), sent]);
    expect(network.methods).toEqual(["POST", "POST", "GET", "DELETE"]);
    expect(network.tokens).toEqual(["token 1", "token 2", "token 3", "token 4"]);
  });

  it("keeps the first connection while a tool is quiet", async () => {
    const trip = createTrip({ holds: true });
    const { page, network } = openPage((await startApp(trip.body)).answer);
    await page.sendMessage({ text: "Go" });
    // The heartbeat's interval of 5 seconds, and the 15 seconds after which the page reconnects, pass 20 times faster.
    const { after } = systemPorts.timers;
    using _ = vi
      .spyOn(systemPorts.timers, "after")
      .mockImplementation((ms, ...rest) => after(ms === 5_000 || ms === 15_000 ? ms / 20 : ms, ...rest));
    let heartbeats = 0;
    const count = new TransformStream<Uint8Array, Uint8Array>({
      transform(bytes, controller) {
        if (new TextDecoder().decode(bytes) === ":\n\n" && ++heartbeats === 4) trip.open();
        controller.enqueue(bytes);
      },
    });
    network.intercept = async (method, send) => {
      if (method === "GET") trip.open();
      const response = await send();
      return method === "POST" ? new Response(response.body!.pipeThrough(count), response) : response;
    };
    await page.sendMessage();
    expect([page.error, network.methods]).toEqual([undefined, ["POST", "POST"]]);
    expect(heartbeats).toBeGreaterThanOrEqual(4);
  });

  it("does not repeat a POST", async () => {
    const { page, network } = openPage((await startApp(createTrip().body)).answer);
    network.intercept = async () => new Response("Gateway Timeout", { status: 504 });
    await page.sendMessage({ text: "Go" });
    expect([page.status, network.methods]).toEqual(["error", ["POST"]]);
  });

  it("stops a turn whose POST has no response yet, which an abort alone does not", async () => {
    const [trip, arrival] = [createTrip({ holds: true }), Promise.withResolvers<void>()];
    const { answer, app } = await startApp(trip.body);
    const { page, fetch, network } = openPage(answer);
    await page.sendMessage({ text: "Go" });
    network.intercept = (_method, send) => arrival.promise.then(send);
    const sent = page.sendMessage();
    await until(() => network.methods.length === 2);
    await Promise.all([page.stop(), sent]);
    arrival.resolve();
    await trip.isBooking();
    expect(trip.log).toEqual(["booking"]);
    await fetch.stop(page.id);
    await until(async () =>
      (await app.runs.list({ threadId: "chat" })).runs.some(({ status }) => status === "cancelled"),
    );
    expect([trip.log, network.methods]).toEqual([
      ["booking", "aborted"],
      ["POST", "POST", "DELETE"],
    ]);
    await expect(fetch.stop("another")).rejects.toEqual(invalidField("chatId"));
  });

  it("replaces a step that changes after a lost worker, and maps the new ID of a data part", async () => {
    const [fault, gate] = [armedFault(), Promise.withResolvers<void>()];
    let takes = 0;
    const lose = async () => {
      if (takes === 1) await until(() => page.transcript[1]?.includes("Take 1")).then(fault.arm);
      return [];
    };
    const model = mockModel(() => [say(`Take ${++takes}`), lose]);
    const { answer } = await startCluster(() => {
      const execute = async ({ writer }: Wire) => {
        const id = crypto.randomUUID();
        writer.write({ type: "data-title", id, data: "loading" });
        const result = streamText({ model, prompt: "Go" });
        writer.merge(result.toUIMessageStream({ sendStart: false }));
        await gate.promise;
        writer.write({ type: "data-title", id, data: "Title" });
      };
      return ai.createUIMessageStreamResponse({ stream: createUIMessageStream({ execute }) });
    }, fault);
    const { page } = openPage(answer);
    const sent = page.sendMessage({ text: "Go" });
    await until(() => page.transcript[1]?.includes("Take 2"));
    gate.resolve();
    await sent;
    expect([page.error, page.transcript]).toEqual([undefined, ["Go", "Title | Take 2"]]);
  });

  it("continues a text response, and collects one that a lost worker has changed", async () => {
    const fault = armedFault();
    let [takes, shown] = [0, ""];
    const lose = async () => {
      if (takes === 1) await until(() => shown === "Take 1 ").then(fault.arm);
      return [];
    };
    const model = mockModel(() => [say(`Take ${++takes} `), lose, say("done.")]);
    const { answer } = await startCluster(() => streamText({ model, prompt: "Go" }).toTextStreamResponse(), fault);
    const { fetch, network } = openPage(answer);
    const submit = async () => {
      shown = "";
      const response = await fetch("/api/object", { method: "POST", body: '{"topic":"x"}' });
      for await (const text of response.body!.pipeThrough(new TextDecoderStream())) shown += text;
      return shown;
    };
    await expect(submit()).rejects.toThrow("was lost");
    expect([await submit(), takes]).toEqual(["Take 2 done.", 2]);
    network.intercept = async (method, send) => (method === "POST" ? cutAfter(await send(), 1) : send());
    expect(await submit()).toBe("Take 3 done.");
  });

  it("starts a new turn after it has collected a failed one", async () => {
    const body = vi.fn(
      () => new Response(new ReadableStream({ pull: (controller) => controller.error(new Error("Broken")) })),
    );
    const { fetch } = openPage((await startApp(body)).answer, { maxRetries: 0 });
    for (const turns of [1, 1, 2]) {
      await expect((await fetch("/api/object", { method: "POST", body: "{}" })).text()).rejects.toThrow();
      expect(body).toHaveBeenCalledTimes(turns);
    }
  });
});

it("a stock page that resumes keeps its earlier parts, although the route passes no originalMessages or start", async () => {
  const gate = Promise.withResolvers<void>();
  const model = mockModel([
    [say("Where?"), call("c1", "locate")],
    [say("Half "), () => gate.promise.then(() => []), say("done.")],
  ]);
  const { answer } = await startApp(async ({ messages }) =>
    streamText({
      model,
      messages: await ai.convertToModelMessages(messages),
      tools: { locate: { inputSchema } },
    }).toUIMessageStreamResponse({ sendStart: false }),
  );
  const first = openPage(answer);
  await first.page.sendMessage({ text: "Go" });
  const sent = first.page.sendMessage();
  await until(() => first.page.transcript[1]!.includes("Half"));
  const onToolCall = vi.fn();
  const page = new Page(
    { fetch: () => answer.resume("chat", { user: "ann" }) },
    structuredClone(first.page.messages),
    onToolCall,
  );
  const resumed = page.resumeStream();
  await until(() => page.status === "streaming");
  gate.resolve();
  await Promise.all([sent, resumed]);
  expect([page.transcript, onToolCall.mock.calls]).toEqual([["Go", "Where? | located | Half  | done."], []]);
});

describe("turnHandler", () => {
  it("finds only the owner's run on its thread, and checks the request", async () => {
    const trip = createTrip();
    const { answer, app } = await startApp(trip.body);
    const handler = turnHandler(answer, {
      authorize: ({ request }) => request.headers.has("user") && { user: request.headers.get("user")! },
      origins: ["https://app.example"],
    });
    const started = await answer(
      { messages: [{ id: "m", role: "user", parts: [{ type: "text", text: "Go" }] }] },
      { user: "ann", threadId: "chat", runId: "run" },
    );
    expect(started.headers.get(header)).toBe("run chat");
    await app.runs.wait("run");
    const ask = (method: string, chatId: string, user: string, position: string) =>
      handler(
        new Request(`http://localhost/api/${chatId}/stream`, {
          method,
          headers: { origin: "https://app.example", ...(user && { user }), [header]: position },
        }),
      );
    const responses = await Promise.all([
      ask("GET", "chat", "ann", "run 0"),
      ask("GET", "chat", "ben", "run 0"),
      ask("GET", "other", "ann", "run 0"),
      ask("GET", "chat", "", "run 0"),
      ask("GET", "chat", "ann", "run 0x"),
      ask("GET", "a%2Fb", "ann", "run 0"),
      ask("DELETE", "chat", "ann", "run"),
      ask("PUT", "chat", "ann", "run"),
    ]);
    expect(responses.map(({ status }) => status)).toEqual([200, 404, 404, 403, 400, 400, 204, 404]);
    expect(responses[0].headers.get("access-control-expose-headers")).toContain(header);
    expect(await responses[0].text()).toContain("Where?");
    expect(() => turnHandler(answer, {} as Wire)).toThrow(invalidField("authorize"));
    expect(() => turnHandler(Promise.resolve(answer) as Wire, { authorize: () => true })).toThrow(invalidField("turn"));
  });

  it("resumes and stops through connectTurn, and a late Stop spares the next turn", async () => {
    const trip = createTrip({ holds: true });
    const answer = await connectTurn("chat", await serve(durableTurn({ name: "chat" }, trip.body).graph));
    const { page, fetch, network, ran } = openPage(answer);
    let firstRunId = "";
    network.intercept = async (method, send) => {
      const response = await send();
      firstRunId ||= response.headers.get(header)!.split(" ")[0]!;
      return method === "POST" ? cutAfter(response, 4) : response;
    };
    await page.sendMessage({ text: "Go" });
    const sent = page.sendMessage();
    await until(() => page.transcript[1]!.startsWith(firstPart));
    await trip.isBooking();
    await answer.stop("chat", { user: "ann" }, { runId: firstRunId });
    expect((await answer.resume("chat", { user: "ann" })).status).toBe(200);
    await fetch.stop();
    await sent;
    await until(() => trip.log.includes("aborted"));
    expect([page.error, ran]).toEqual([undefined, ["locate", "paint"]]);
  });
});
