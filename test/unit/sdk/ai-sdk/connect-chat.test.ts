/** `connectChat` with the AI SDK's own chat client, connected directly to a handler. */

import { AbstractChat, type ChatInit, type ChatState, isToolUIPart, type UIMessage } from "ai";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { Agent, MemorySaver, tool } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { type ChatSyncState, type ConnectChatOptions, connectChat } from "../../../../src/sdk/ai-sdk/client/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import type { FetchHandler } from "../../../../src/server/http/cors.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { createResearchTeam } from "../../../support/agents/research-team.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { replayable } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { api, TestChat } from "./test-chat.ts";

class Chat extends AbstractChat<UIMessage> {
  constructor({ messages = [], ...init }: ChatInit<UIMessage>) {
    const state: ChatState<UIMessage> = {
      status: "ready",
      error: undefined,
      messages,
      pushMessage: (message) => void state.messages.push(structuredClone(message)),
      popMessage: () => void state.messages.pop(),
      replaceMessage: (index, message) => void state.messages.splice(index, 1, structuredClone(message)),
      snapshot: (value) => structuredClone(value),
    };
    super({ ...init, state });
  }
}

async function openPage(
  handler: FetchHandler,
  init: ChatInit<UIMessage> & Pick<ConnectChatOptions, "maxPollMs" | "storage"> = {},
) {
  const closed = new AbortController();
  onTestFinished(() => closed.abort());
  const polls: object[] = [];
  const fetch = async (url: string | URL | Request, options?: RequestInit) => {
    const response = await handler(new Request(url, options));
    if (String(url).includes("/messages") && response.ok) polls.push((await response.clone().json()) as object);
    return response;
  };
  const sync: ChatSyncState = { isOffline: false, outbox: new Map(), failure: undefined };
  const onSyncState = (state: ChatSyncState) => void Object.assign(sync, state);
  const chat = await connectChat(Chat, {
    ...init,
    id: "c1",
    api,
    fetch,
    onSyncState,
    pollMs: 5,
    signal: closed.signal,
  });
  const transcript = () => Reflect.get(TestChat.prototype, "transcript", chat);
  const requests = () =>
    chat.messages
      .flatMap(({ parts }) => parts.filter(isToolUIPart))
      .filter(({ state }) => state === "approval-requested");
  const decide = (approved: boolean) => chat.addToolApprovalResponse({ id: requests()[0]!.approval!.id, approved });
  /** The second poll from now has certainly been requested after this call, and the third after its response was applied. */
  const catchUp = async () => {
    const count = polls.length + 3;
    await until(() => polls.length >= count && chat.status !== "streaming", { what: "three polls", everyMs: 2 });
  };
  return { chat, transcript, requests, decide, catchUp, polls, sync };
}

test("posts only the message that the handler reads", async () => {
  const agent = Agent.builder("a")
    .llm(scriptedModel(() => "Hello"))
    .checkpoint(new MemorySaver())
    .build();
  const posted: unknown[] = [];
  const handler = chatHandler(agent, {
    authorize: ({ action, body }) => action !== "send" || posted.push(body.messages) > 0,
  });
  const { chat, transcript } = await openPage(handler);
  for (const text of ["One", "Two"]) await chat.sendMessage({ text });
  await chat.regenerate();
  expect(posted).toMatchObject(["One", "Two", "Two"].map((text) => [{ parts: [{ text }] }]));
  expect(transcript()).toEqual(["One", "Hello", "Two", "Hello"]);
});

function createDesk() {
  const paid: string[] = [];
  const define = (name: string, approver: "staff" | "user") =>
    tool({ name, description: name, input: z.object({}), approver, execute: () => paid.push(name) && "paid" });
  const llm = scriptedModel(({ prompt }) => {
    const { role, content } = prompt.at(-1)!;
    const text = JSON.stringify(content);
    if (role === "tool") return text.includes("paid") ? "Paid." : "Declined.";
    if (text.includes("tips")) return [toolCall("tip", {}), toolCall("tip", {})];
    return text.includes("refund") ? toolCall("refund", {}) : "Hello.";
  });
  const saver = new MemorySaver();
  const tools = [define("refund", "staff"), define("tip", "user")];
  const agent = Agent.builder("desk").llm(llm).tools(tools).checkpoint(saver).build();
  const handlerFor = (staff: boolean) => chatHandler(agent, { authorize: () => ({ staff }), maxWaitMs: 600_000 });
  return { paid, saver, customer: handlerFor(false), staff: handlerFor(true) };
}

describe("an idle page", () => {
  test("does not stay busy for staff, and shows their decision", async () => {
    const desk = createDesk();
    const [customer, staff] = [await openPage(desk.customer), await openPage(desk.staff)];
    await customer.chat.sendMessage({ text: "refund" });
    expect([customer.chat.status, customer.transcript()]).toEqual([
      "ready",
      ["refund", "tool-refund: input-available"],
    ]);
    await until(() => staff.requests().length > 0 && staff.chat.status === "ready", { what: "the request" });
    await staff.decide(true);
    await expect.poll(customer.transcript).toEqual(["refund", "tool-refund: paid | Paid."]);
    expect(desk.paid).toEqual(["refund"]);
  });

  test("equals the history after any sequence of turns and decisions in other pages", () =>
    replayable(async (random) => {
      const desk = createDesk();
      const [watcher, customer, staff] = await Promise.all(
        [desk.customer, desk.customer, desk.staff].map((handler) => openPage(handler)),
      );
      for (let step = 0; step < 12; step++) {
        const action = ["hi", "refund", "decide", "decide", "stop"][Math.floor(random() * 5)]!;
        if (action === "stop") await customer!.chat.stop();
        else if (action !== "decide") await (random() < 0.5 ? watcher : customer)!.chat.sendMessage({ text: action });
        else if (staff!.requests().length > 0) await staff!.decide(random() < 0.5);
        await Promise.all([watcher!.catchUp(), customer!.catchUp(), staff!.catchUp()]);
        const agrees = async () =>
          expect([watcher!.transcript(), customer!.transcript(), staff!.transcript()]).toEqual(
            await Promise.all(
              [desk.customer, desk.customer, desk.staff].map(
                async (handler) => (await TestChat.load(handler)).transcript,
              ),
            ),
          );
        await vi.waitFor(agrees, { timeout: 30_000 });
      }
    }));

  test("skips polls while nothing is pending, but not while staff decides", async () => {
    const desk = createDesk();
    const [steady, slow] = [await openPage(desk.customer), await openPage(desk.customer, { maxPollMs: 60_000 })];
    const countSlowPolls = async () => {
      const [steadyBefore, slowBefore] = [steady.polls.length, slow.polls.length];
      await until(() => steady.polls.length >= steadyBefore + 40, { what: "40 polls", everyMs: 2 });
      return slow.polls.length - slowBefore;
    };
    expect(await countSlowPolls()).toBeLessThan(10);
    await slow.chat.sendMessage({ text: "refund" });
    expect(await countSlowPolls()).toBeGreaterThan(20);
    await slow.chat.stop();
    expect(await countSlowPolls()).toBeLessThan(10);
  });

  test("neither reads nor receives a conversation that has not changed", async () => {
    const desk = createDesk();
    const page = await openPage(desk.customer);
    await page.chat.sendMessage({ text: "refund" });
    await until(() => page.polls.length > 1 && !("messages" in page.polls.at(-1)!), { what: "an unchanged history" });
    const read = vi.spyOn(desk.saver, "get");
    await page.catchUp();
    expect(read).not.toHaveBeenCalled();
  });

  test("keeps a decision that waits for the rest of its step", async () => {
    const desk = createDesk();
    const page = await openPage(desk.customer);
    await page.chat.sendMessage({ text: "tips" });
    await page.decide(true);
    await page.catchUp();
    expect(page.requests()).toHaveLength(1);
    await page.decide(true);
    await expect.poll(() => desk.paid).toEqual(["tip", "tip"]);
  });

  test("keeps a message that could not be sent, reports a denial once, and recovers", async () => {
    const desk = createDesk();
    let [isAllowed, denials] = [true, 0];
    const denial = () => Response.json({ error: { code: "PermissionDenied", message: "No" } }, { status: 403 });
    const onError = vi.fn();
    const page = await openPage(async (request) => (isAllowed || !++denials ? desk.customer(request) : denial()), {
      onError,
    });
    isAllowed = false;
    await until(() => denials >= 3, { what: "three denials" });
    expect(onError.mock.calls).toMatchObject([[{ code: "PermissionDenied" }]]);
    await page.chat.sendMessage({ text: "hi" });
    isAllowed = true;
    await page.catchUp();
    await page.chat.regenerate();
    expect(page.transcript()).toEqual(["hi", "Hello."]);
  });
});

describe("a post that fails", () => {
  /** The network loses the requests or the responses of posts. A page that has lost a response cannot poll either. */
  async function openFlakyPage() {
    const desk = createDesk();
    const network = { loses: "nothing" as "nothing" | "requests" | "responses" };
    const page = await openPage(async (request) => {
      const { loses } = network;
      const isPost = request.method === "POST";
      if (loses === "nothing" || (loses === "requests" && !isPost)) return await desk.customer(request);
      if (loses === "responses" && isPost) await (await desk.customer(request)).text();
      throw new TypeError("Failed to fetch");
    });
    const statuses = () => [...page.sync.outbox.values()].map(({ status }) => status);
    return { ...page, desk, network, statuses, ids: () => [...page.sync.outbox.keys()] };
  }

  test("stays unsent beside later messages, until it is resent once", async () => {
    const page = await openFlakyPage();
    page.network.loses = "requests";
    const posts = ["one", "two"].map((text) => page.chat.sendMessage({ text }));
    await expect.poll(page.statuses).toContain("sending");
    await Promise.all(posts);
    expect(page.statuses()).toEqual(["unsent", "unsent"]);
    page.network.loses = "nothing";
    await page.chat.sendMessage({ text: "three" });
    await page.catchUp();
    expect(page.transcript()).toEqual(["three", "Hello.", "one", "two"]);
    for (const id of page.ids()) await Promise.all([page.chat.resend(id), page.chat.resend(id)]);
    await page.catchUp();
    expect(page.transcript()).toEqual(["three", "Hello.", "one", "Hello.", "two", "Hello."]);
    expect(page.sync).toEqual({ isOffline: false, outbox: new Map(), failure: undefined });
  });

  test.each(["requests", "responses"] as const)("approves once if %s are lost", async (loses) => {
    const page = await openFlakyPage();
    await page.chat.sendMessage({ text: "tips" });
    page.network.loses = loses;
    for (const approved of [true, false]) await page.decide(approved);
    await expect.poll(page.statuses).toEqual(["unsent"]);
    if (loses === "requests") await page.catchUp();
    expect(page.desk.paid).toEqual(loses === "requests" ? [] : ["tip"]);
    const [id] = page.ids();
    page.network.loses = "nothing";
    await page.chat.resend(id!);
    expect(page.transcript()).toEqual(["tips", "tool-tip: paid | tool-tip: output-denied | Paid."]);
    expect([page.desk.paid, page.statuses()]).toEqual([["tip"], []]);
  });

  test.each(["requests", "responses"] as const)(
    "sends a decision before later messages, after lost %s",
    async (loses) => {
      const page = await openFlakyPage();
      await page.chat.sendMessage({ text: "tips" });
      page.network.loses = loses;
      for (const approved of [true, false]) await page.decide(approved);
      await expect.poll(page.statuses).toEqual(["unsent"]);
      await page.chat.sendMessage({ text: "one" });
      expect(page.statuses()).toEqual(["unsent", "unsent"]);
      page.chat.discard(page.ids()[1]!);
      page.network.loses = "nothing";
      await page.chat.sendMessage({ text: "two" });
      await expect
        .poll(page.transcript)
        .toEqual(["tips", "tool-tip: paid | tool-tip: output-denied | Paid.", "two", "Hello."]);
      expect([page.desk.paid, page.statuses()]).toEqual([["tip"], []]);
    },
  );

  test("reports a decision that has lost until the next post, and sends the message behind it", async () => {
    const desk = createDesk();
    const decided = Promise.withResolvers<void>();
    const first = await openPage(desk.customer);
    await first.chat.sendMessage({ text: "tips" });
    const late = await openPage(async (request) => {
      if (request.method === "POST") await decided.promise;
      return await desk.customer(request);
    });
    for (const page of [late, first]) for (const _call of [1, 2]) await page.decide(page === first);
    await expect.poll(first.transcript).toEqual(["tips", "tool-tip: paid | tool-tip: paid | Paid."]);
    const sending = late.chat.sendMessage({ text: "hi" });
    await expect.poll(() => late.sync.outbox.size).toBe(2);
    decided.resolve();
    await sending;
    await late.catchUp();
    expect([late.chat.messages.length, late.sync.hasLostDecision]).toEqual([4, true]);
    await late.chat.sendMessage({ text: "hi" });
    expect(late.sync.hasLostDecision).toBeUndefined();
  });

  test("is reported if the server hangs, and stop() then gives up", async () => {
    const desk = createDesk();
    let isHung = false;
    const page = await openPage((request) =>
      isHung
        ? new Promise((_resolve, reject) =>
            request.signal.addEventListener("abort", () => reject(request.signal.reason)),
          )
        : desk.customer(request),
    );
    const timeouts: (() => void)[] = [];
    const { after } = systemPorts.timers;
    using _timers = vi
      .spyOn(systemPorts.timers, "after")
      .mockImplementation(
        (ms, run) => (isHung && ms >= 3_000 ? timeouts.push(run) && (() => undefined) : after(ms, run)) as never,
      );
    const expire = () => timeouts.splice(0).forEach((run) => void run());
    isHung = true;
    const sending = page.chat.sendMessage({ text: "hi" });
    await until(() => page.sync.outbox.size > 0, { what: "the post" });
    expire();
    await until(() => page.sync.isOffline, { what: "the report" });
    const stopping = page.chat.stop();
    timeouts.pop()!();
    await expect(stopping).rejects.toThrow(TypeError);
    isHung = false;
    expire();
    await sending;
    expect([page.transcript(), page.sync.isOffline]).toEqual([["hi", "Hello."], false]);
  });

  test("is not repeated if only its response was lost", async () => {
    const page = await openFlakyPage();
    page.network.loses = "responses";
    await page.chat.sendMessage({ text: "hi" });
    expect([page.sync.isOffline, page.statuses()]).toEqual([true, ["unsent"]]);
    page.network.loses = "nothing";
    await page.chat.resend(page.ids()[0]!);
    expect(page.transcript()).toEqual(["hi", "Hello."]);
  });
});

describe("the stored outbox", () => {
  function createBrowser(handler?: FetchHandler) {
    const items = new Map<string, string>();
    const storage = {
      get length() {
        return items.size;
      },
      key: (index: number) => [...items.keys()][index] ?? null,
      getItem: (key: string) => items.get(key) ?? null,
      setItem: (key: string, value: string) => void items.set(key, value),
      removeItem: (key: string) => void items.delete(key),
    };
    const agent = Agent.builder("a")
      .llm(scriptedModel(() => "Hello."))
      .checkpoint(new MemorySaver())
      .build();
    // The users share a thread, so only their names tell them apart.
    const serve = handler ?? chatHandler(agent, { authorize: () => ({ threadId: "shared", user: session.user }) });
    const session = { user: "ann", refuses: "" };
    const send: FetchHandler = async (request) =>
      request.method === session.refuses ? new Response(null, { status: 500 }) : await serve(request);
    const open = () => openPage(send, { storage });
    async function openWithUnsent(text: string) {
      const page = await open();
      session.refuses = "POST";
      await page.chat.sendMessage({ text }, { headers: { authorization: "token" } });
      session.refuses = "";
      await page.catchUp();
      return { ...page, id: [...page.sync.outbox.keys()].at(-1)! };
    }
    return { items, storage, session, send, open, openWithUnsent };
  }
  const textsOf = ({ messages }: Chat) =>
    messages.flatMap(({ parts }) => parts.flatMap((part) => ("text" in part ? part.text : [])));

  test("has the posts of every tab without their headers, and each has one effect", async () => {
    const browser = createBrowser();
    const [one, two] = [await browser.openWithUnsent("one"), await browser.openWithUnsent("two")];
    expect([...browser.items.values()].join()).not.toContain("token");
    const reloaded = await browser.open();
    expect(reloaded.transcript()).toEqual(["one", "two"]);
    reloaded.chat.discard(two.id);
    await Promise.all([one.chat.resend(one.id), reloaded.chat.resend(one.id)]);
    await expect.poll(reloaded.transcript).toEqual(["one", "Hello."]);
    await expect.poll(one.transcript).toEqual(["one", "Hello."]);
    expect(browser.items.size).toBe(0);
  });

  test("loses a post in every tab once one has discarded it, even while they are offline", async () => {
    const browser = createBrowser();
    const page = await browser.openWithUnsent("hi");
    const other = await browser.open();
    browser.session.refuses = "GET";
    other.chat.discard(page.id);
    await expect.poll(() => [page.chat.messages, page.sync.outbox.size]).toEqual([[], 0]);
  });

  test("is neither shown to another user nor sent as theirs", async () => {
    const browser = createBrowser();
    const page = await browser.openWithUnsent("private");
    // The page cannot learn of the new user, so the handler has to refuse the post.
    Object.assign(browser.session, { user: "bob", refuses: "GET" });
    await page.chat.resend(page.id);
    expect(page.chat.error).toMatchObject({ code: "Conflict" });
    browser.session.refuses = "";
    await expect.poll(() => page.chat.messages).toEqual([]);
    expect((await browser.open()).transcript()).toEqual([]);
    browser.session.user = "ann";
    await expect.poll(() => textsOf(page.chat)).toEqual(["private"]);
    await page.chat.resend(page.id);
    expect(page.transcript()).toEqual(["private", "Hello."]);
  });

  test("is sent if authorize names the user only for posts", async () => {
    const agent = Agent.builder("a")
      .llm(scriptedModel(["Hello."]))
      .checkpoint(new MemorySaver())
      .build();
    const authorize = ({ action }: { action: string }) => ({
      threadId: "t",
      ...(action === "send" && { user: "ann" }),
    });
    const page = await createBrowser(chatHandler(agent, { authorize })).openWithUnsent("hi");
    await page.chat.resend(page.id);
    expect(page.transcript()).toEqual(["hi", "Hello."]);
  });

  test("reads the format of 0.8, drops expired and damaged items, and works in memory when it is full", async () => {
    const browser = createBrowser();
    const { id } = await browser.openWithUnsent("hi");
    const prefix = [...browser.items.keys()][0]!.replace(id, "");
    const item = (id: string, savedAtMs: number) =>
      `{"message":{"id":"${id}","role":"user","parts":[{"type":"text","text":"${id}"}]},"body":{},"savedAtMs":${savedAtMs}}`;
    browser.items.clear();
    browser.items.set(`${prefix}kept`, item("kept", Date.now())).set(`${prefix}old`, item("old", 0));
    browser.items.set(`${prefix}damaged`, "{").set("theme", "dark");
    vi.spyOn(browser.storage, "setItem").mockImplementation(() => {
      throw new DOMException("Full", "QuotaExceededError");
    });
    expect(textsOf((await browser.openWithUnsent("large")).chat)).toEqual(["kept", "large"]);
    expect([...browser.items.keys()]).toEqual([`${prefix}kept`, "theme"]);
  });

  function stubBrowser(localStorage: () => object, navigator: object = {}): void {
    onTestFinished(() => void vi.unstubAllGlobals());
    vi.stubGlobal("document", {}).stubGlobal("navigator", navigator).stubGlobal("localStorage", undefined);
    Object.defineProperty(globalThis, "localStorage", { get: localStorage, configurable: true });
  }

  test("is in localStorage only for a page that can mark a message as unsent", async () => {
    const { items, storage, session, send } = createBrowser();
    stubBrowser(() => storage);
    session.refuses = "POST";
    const closed = new AbortController();
    onTestFinished(() => closed.abort());
    const fetch = (url: string | URL | Request, init?: RequestInit) => send(new Request(url, init));
    const plain = await connectChat(Chat, { id: "c1", api, fetch, signal: closed.signal });
    await plain.sendMessage({ text: "dropped" });
    expect(items.size).toBe(0);
    await (await openPage(send)).chat.sendMessage({ text: "kept" });
    expect((await openPage(send)).transcript()).toEqual(["kept"]);
  });

  test("is resent from memory if the browser blocks site data", async () => {
    const { session, send } = createBrowser();
    const denial = new DOMException("Access is denied", "SecurityError");
    const deny = () => {
      throw denial;
    };
    stubBrowser(deny, { locks: { request: () => Promise.reject(denial) } });
    const page = await openPage(send);
    session.refuses = "POST";
    await page.chat.sendMessage({ text: "hi" });
    session.refuses = "";
    await page.chat.resend(page.chat.messages[0]!.id);
    expect(page.transcript()).toEqual(["hi", "Hello."]);
  });

  test("asks again for a discarded decision", async () => {
    const desk = createDesk();
    const browser = createBrowser(desk.customer);
    const page = await browser.open();
    await page.chat.sendMessage({ text: "tips" });
    browser.session.refuses = "POST";
    for (const approved of [true, true]) await page.decide(approved);
    await expect.poll(() => [...page.sync.outbox.values()]).toMatchObject([{ status: "unsent" }]);
    page.chat.discard([...page.sync.outbox.keys()][0]!);
    expect([page.requests().length, browser.items.size, desk.paid]).toEqual([2, 0, []]);
  });
});

test("reports a failed answer, also after a reload, until it is continued", async () => {
  const llm = scriptedModel([{ content: "Hello.", errors: [new Error("secret")] }]);
  const agent = Agent.builder("a").llm(llm).checkpoint(new MemorySaver()).build();
  const handler = chatHandler(agent, { authorize: () => true });
  const first = await openPage(handler);
  await first.chat.sendMessage({ text: "hi" });
  const reloaded = await openPage(handler);
  expect(reloaded.sync.failure).toEqual({ code: expect.any(String), runId: expect.any(String) });
  expect(JSON.stringify(reloaded.polls)).not.toContain("secret");
  await expect.poll(() => first.sync.failure).toEqual(reloaded.sync.failure);
  await reloaded.chat.regenerate();
  expect([reloaded.sync.failure, reloaded.transcript()]).toEqual([undefined, ["hi", "Hello."]]);
  await expect.poll(() => first.sync.failure).toBeUndefined();
});

describe("a sub-agent's progress", () => {
  const searching = 'tool-researcher: {"agent":"researcher","text":"","tools":["search"]}';
  const setUp = async (runAs: "child" | "background", sendSubagents = true) => {
    const team = createResearchTeam();
    // A child's progress shows once its parent is suspended, which takes `maxResidentMs`.
    const ports = virtualPorts();
    const finished = Promise.withResolvers<void>();
    // `settle` gives up after half a second without a timer, which an import can take on a busy machine.
    const tick = (): Promise<void> => ports.settle(finished.promise).catch(tick);
    const ticking = tick();
    const { lead } = (await inApp({ lead: team.createLead({ runAs }), researcher: team.researcher }, undefined, ports))
      .graphs;
    onTestFinished(() => Promise.all([finished.resolve(), ticking]).then(() => {}));
    return { ...team, handler: chatHandler(lead, { authorize: () => true, sendSubagents }) };
  };

  test("shows for a child run, also after a reload and with reconnectingFetch alone", async () => {
    const { handler, finishSearches } = await setUp("child");
    const chat = await TestChat.load(handler, { reconnects: true });
    const answer = chat.sendMessage({ text: "research tea" });
    await expect.poll(() => chat.transcript[1]).toBe(searching);
    const reloaded = await openPage(handler);
    await expect.poll(() => reloaded.transcript()[1]).toBe(searching);
    finishSearches();
    await answer;
    expect(chat.transcript[1]).toBe("tool-researcher: facts on tea | Re: facts on tea");
    await expect.poll(reloaded.transcript).toEqual(chat.transcript);
  });

  test("gives way to the child's approval request and its result", async () => {
    const { handler, searches, finishSearches } = await setUp("child");
    const page = await openPage(handler);
    await page.chat.sendMessage({ text: "research paid" });
    await page.decide(true);
    await until(() => searches.length > 0, { what: "the search" });
    await expect.poll(() => page.transcript()[1]).toContain(searching);
    finishSearches();
    await expect.poll(page.transcript).toEqual(["research paid", "tool-researcher: facts on paid | Re: facts on paid"]);
  });

  test("shows for a background task until its result arrives", async () => {
    const { handler, finishSearches } = await setUp("background");
    const page = await openPage(handler);
    await page.chat.sendMessage({ text: "research tea" });
    await expect.poll(() => page.transcript()[1]).toBe(`${searching} | On it.`);
    finishSearches();
    await expect
      .poll(() => page.transcript()[1])
      .toMatch(/^tool-researcher: Started .* \| On it\. \| News: facts on tea$/);
  });

  test.each(["child", "background"] as const)("of a %s run stays private without sendSubagents", async (runAs) => {
    const { handler, searches, finishSearches } = await setUp(runAs, false);
    const seen: string[] = [];
    const page = await openPage(async (request) => {
      const response = await handler(request);
      response
        .clone()
        .text()
        .then(
          (text) => seen.push(text),
          () => undefined,
        );
      return response;
    });
    const answer = page.chat.sendMessage({ text: "research tea" });
    await until(() => searches.length > 0, { what: "the search" });
    if (runAs === "background") await page.catchUp();
    finishSearches();
    await answer;
    await expect.poll(() => page.transcript()[1]).toContain("facts on tea");
    expect(seen.join()).not.toContain("preliminary");
  });
});

test.each(["user", "staff"] as const)(
  "asks the %s again after a deploy has changed the tool's schema",
  async (approver) => {
    const [saver, execute] = [new MemorySaver(), vi.fn(() => "paid")];
    const release = (unit: string) => {
      const pay = tool({ name: "pay", description: "Pays", input: z.object({}).describe(unit), approver, execute });
      const llm = scriptedModel(({ prompt }) => (prompt.length === 1 ? toolCall("pay", {}) : "Noted."));
      return Agent.builder("desk").llm(llm).tools([pay]).checkpoint(saver).build();
    };
    let agent = release("cents");
    const page = await openPage((request) =>
      chatHandler(agent, { authorize: () => ({ staff: approver === "staff" }) })(request),
    );
    await page.chat.sendMessage({ text: "pay" });
    const [first] = page.requests();
    agent = release("dollars");
    if (approver === "staff") {
      // This turn raises the request again, under the new schema.
      await (await openPage(chatHandler(agent, { authorize: () => true }))).chat.sendMessage({ text: "news?" });
      await until(() => page.chat.messages.length > 2 && page.chat.status === "ready", { what: "the later turn" });
      await page.catchUp();
    }
    await page.decide(true);
    const asksAgain = () =>
      page.chat.status === "ready" && page.requests().some(({ approval }) => approval?.id !== first?.approval?.id);
    await until(asksAgain, { what: "the second request" });
    await page.catchUp();
    expect(execute).not.toHaveBeenCalled();
    await page.decide(true);
    await expect.poll(() => page.transcript().at(-1)).toMatch(/tool-pay: paid \| Noted\.$/);
    expect(execute).toHaveBeenCalledOnce();
  },
);

test("stop() cancels the answer on the server", async () => {
  const team = createResearchTeam();
  const saver = new MemorySaver();
  const page = await openPage(chatHandler(team.createLead({}, { checkpointer: saver }), { authorize: () => true }));
  void page.chat.sendMessage({ text: "slow" });
  const statuses = async () => (await saver.listRuns({ limit: 10 })).map(({ state }) => state.status);
  await expect.poll(statuses).toEqual(["running"]);
  await page.chat.stop();
  expect([await statuses(), page.chat.status]).toEqual([["cancelled"], "ready"]);
});

test("rejects invalid options, and a chat that the user may not read", async () => {
  await expect(connectChat(Chat, { id: "" })).rejects.toEqual(invalidField("id"));
  await expect(connectChat(Chat, { id: "c1", pollMs: 0 })).rejects.toEqual(invalidField("pollMs"));
  await expect(connectChat(Chat, { id: "c1", maxPollMs: 1 })).rejects.toEqual(invalidField("maxPollMs"));
  // @ts-expect-error The history comes from the handler.
  await expect(connectChat(Chat, { id: "c1", messages: [] })).rejects.toEqual(invalidField("messages"));
  const denying = chatHandler(createResearchTeam().createLead({}, { checkpointer: new MemorySaver() }), {
    authorize: () => false,
  });
  await expect(openPage(denying)).rejects.toMatchObject({ code: "PermissionDenied" });
});
