/**
 * Drives the AI SDK's chat client through seeded sequences of events, and compares the result with a simple model. Every
 * accepted message reaches the model once unless an edit removes it, no tool repeats its effect unless the user asked for a new
 * answer, staff finds each open request under one ID, and the page shows what the history has.
 */
import type { LanguageModelV4Prompt } from "@ai-sdk/provider";
import { isToolUIPart, type UIMessage } from "ai";
import { expect, it } from "vitest";
import type { FetchHandler } from "../../../../src/server/http/cors.ts";
import { chooseSeed, generator, scaled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { commands, SupportDesk, userTexts } from "./support-desk.ts";
import { api, TestChat } from "./test-chat.ts";

const eventsPerSequence = 25;
const seeds = Array.from({ length: scaled(3, 300) }, (_, index) => chooseSeed() + index);

it.each(seeds)(
  "keeps every message, approval and effect (AGENTMATIC_TEST_SEED=%i)",
  { timeout: 120_000 },
  async (seed) => {
    await using desk = await SupportDesk.open({ whenBusy: seed % 2 === 0 ? "steer" : "interrupt" });
    const session = new Session(desk, generator(seed));
    try {
      for (let count = 0; count < eventsPerSequence; count++) await session.step();
      await session.finish();
    } catch (thrown) {
      throw new Error(`Failed after: ${session.log.join(", ")}`, { cause: thrown });
    }
  },
);

class Session {
  readonly log: string[] = [];
  readonly #desk: SupportDesk;
  readonly #random: () => number;

  // The model: the user's messages, how often each one's tool may run, and the open requests for staff by message name.
  #texts: string[] = [];
  readonly #allowedEffects: Map<string, number> = new Map();
  #requests: Record<string, string> = {};

  readonly #tabs: (TestChat | undefined)[] = [];
  /** Loaded when a request first appeared, and so possibly several turns behind. */
  readonly #staffPages: Map<string, TestChat> = new Map();
  readonly #responses: Set<Promise<unknown>> = new Set();
  #acceptedPosts = 0;
  #messageCount = 0;

  constructor(desk: SupportDesk, random: () => number) {
    this.#desk = desk;
    this.#random = random;
  }

  async step(): Promise<void> {
    const events = [
      "send",
      "send",
      "send",
      "send",
      "race",
      "stop",
      "retry",
      "retry",
      "edit",
      "decide",
      "decide",
      "staff",
      "staff",
      "worker",
      "worker",
      "deploy",
    ] as const;
    const event = this.#pick(events)!;
    this.log.push(event);
    const page = await this[event]();
    await this.#settle();
    await this.#check(page);
  }

  /** After one more message, the model must have seen the whole conversation. */
  async finish(): Promise<void> {
    while (this.#desk.isBlocked) await this.worker().then(() => this.#settle());
    const page = await this.#load();
    await this.#say(page, "chat");
    await this.#settle();
    await this.#check(page);
    expect(userTexts(this.#desk.prompts.at(-1)!)).toEqual(this.#texts);
  }

  async send(): Promise<TestChat> {
    const index = this.#pick([0, 1])!;
    const page = (this.#random() < 0.5 && this.#tabs[index]) || (await this.#load());
    this.#tabs[index] = page;
    await this.#say(page, this.#pick([...commands, "refund"])!);
    return page;
  }

  async race(): Promise<undefined> {
    const pages = [await this.#load(), await this.#load()];
    await Promise.all(pages.map((page) => this.#say(page, this.#pick(["chat", "pay"])!)));
    await this.#settle();
    const stored = textsOf((await this.#load()).messages).slice(-2);
    expect(stored.toSorted()).toEqual(this.#texts.slice(-2).toSorted());
    this.#texts.splice(-2, 2, ...stored);
    expect(pages.map(({ error }) => error)).toEqual([undefined, undefined]);
  }

  async stop(): Promise<undefined> {
    expect((await this.#desk.customer(new Request(`${api}/c1/stop`, { method: "POST" }))).status).toBe(204);
    // Stop withdraws the latest turn's own request, unless it shares its pause with an earlier one.
    const name = nameOf(this.#texts.at(-1) ?? "");
    if (Object.keys(this.#requests).length === 1) delete this.#requests[name];
  }

  async retry(): Promise<TestChat | undefined> {
    const text = this.#texts.at(-1);
    if (!text) return undefined;
    const page = await this.#load();
    const name = nameOf(text);
    if (!this.#desk.hasFailed(name)) this.#allow(name);
    delete this.#requests[name];
    await this.#post(() => page.regenerate());
    return page;
  }

  async edit(): Promise<TestChat | undefined> {
    const page = await this.#load();
    const position = Math.max(0, this.#texts.length - 1 - this.#pick([0, 0, 1, 2])!);
    const message = page.messages.filter(({ role }) => role === "user")[position];
    if (!message) return undefined;
    for (const text of this.#texts.splice(position)) delete this.#requests[nameOf(text)];
    await this.#say(page, this.#pick(commands)!, message.id);
    return page;
  }

  /** The customer answers their own approval request. */
  async decide(): Promise<TestChat | undefined> {
    const page = await this.#load();
    const card = findCard(page, "tool-order");
    if (!card || this.#desk.isBlocked) return undefined;
    const approved = this.#random() < 0.7;
    const before = this.#countEffects(card.name);
    await this.#answer(page, card.id, approved);
    await this.#settle();
    expect(this.#countEffects(card.name)).toBe(before + Number(approved));
    return page;
  }

  async staff(): Promise<undefined> {
    const name = this.#pick(Object.keys(this.#requests));
    if (!name) return;
    const isStale = this.#desk.isBlocked || this.#random() < 0.5;
    const page = isStale ? this.#staffPages.get(name)! : await this.#load(this.#desk.staff);
    const approved = this.#random() < 0.7;
    const before = this.#countEffects(name);
    await this.#answer(page, this.#requests[name]!, approved);
    delete this.#requests[name];
    // The customer writes while the decision still waits for a worker.
    if (this.#desk.isBlocked && this.#random() < 0.5) await this.#say(await this.#load(), "chat");
    while (this.#desk.isBlocked) await this.worker().then(() => this.#settle());
    await this.#settle();
    expect([page.error, this.#countEffects(name)]).toEqual([undefined, before + Number(approved)]);
    const cards = (await this.#load()).messages.flatMap(({ parts }) => parts.filter(isToolUIPart));
    expect(cards.filter(({ input }) => (input as { name: string }).name === name).map(({ state }) => state)).toEqual([
      approved ? "output-available" : "output-denied",
    ]);
  }

  async worker(): Promise<undefined> {
    if (this.#desk.isBlocked) this.#desk.release();
    else await this.#desk.occupyWorker();
  }

  async deploy(): Promise<undefined> {
    if (!this.#desk.isBlocked) await this.#desk.deploy();
  }

  async #check(page: TestChat | undefined): Promise<void> {
    const history = await this.#load();
    expect(textsOf(history.messages)).toEqual(this.#texts);
    for (const [name, allowed] of this.#allowedEffects)
      expect(this.#countEffects(name), name).toBeLessThanOrEqual(allowed);
    for (const [name, allowed] of this.#allowedEffects)
      expect(this.#desk.answered.filter((each) => each === name).length, name).toBeLessThanOrEqual(allowed);
    for (const prompt of this.#desk.prompts.slice(-4)) checkPrompt(prompt);
    if (this.#desk.isBlocked) return;
    // A failed turn is followed by a reminder.
    await expect.poll(() => this.#desk.readInbox(), { timeout: 10_000, interval: 5 }).toMatchObject(this.#requests);
    await this.#settle();
    const listed = await this.#desk.readInbox();
    for (const name of Object.keys(listed)) {
      expect(this.#texts.map(nameOf)).toContain(name);
      if (!this.#requests[name]) this.#staffPages.set(name, await this.#load(this.#desk.staff));
    }
    this.#requests = listed;
    if (!page) return;
    if (page.error) expect(page.error.message).toContain("The answer failed");
    else expect(describeLastTurn(page.messages)).toEqual(describeLastTurn((await this.#load()).messages));
  }

  async #say(page: TestChat, command: string, messageId?: string): Promise<void> {
    const name = `m${++this.#messageCount}`;
    const text = `${name} ${command}`;
    this.log.push(`"${text}"`);
    this.#texts.push(text);
    this.#allow(name);
    await this.#post(() => page.sendMessage({ text, ...(messageId && { messageId }) }));
  }

  /** The page sends by itself unless it shows another request. */
  async #answer(page: TestChat, id: string, approved: boolean): Promise<void> {
    const expected = this.#acceptedPosts + 1;
    await this.#post(async () => {
      await page.addToolApprovalResponse({ id, approved });
      if (findCard(page)) await page.sendMessage();
      const hasEnded = () => this.#acceptedPosts >= expected && ["ready", "error"].includes(page.status);
      await until(hasEnded, { what: "the response", everyMs: 2 });
    });
  }

  /** Returns once the server has responded, while the answer may still be streaming. */
  async #post(request: () => Promise<unknown>): Promise<void> {
    const expected = this.#acceptedPosts + 1;
    const response = request().finally(() => this.#responses.delete(response));
    this.#responses.add(response);
    await until(() => this.#acceptedPosts >= expected, { what: "a response", everyMs: 2 });
  }

  #load(handler: FetchHandler = this.#desk.customer): Promise<TestChat> {
    const counting: FetchHandler = async (request) => {
      const response = await handler(request);
      if (request.method === "POST") this.#acceptedPosts++;
      return response;
    };
    return TestChat.load(counting, { reconnects: true });
  }

  async #settle(): Promise<void> {
    const isQuiet = async () => this.#responses.size === 0 && !(await this.#desk.hasLiveRuns());
    await until(async () => this.#desk.isBlocked || (await isQuiet()), { what: "the chat to settle", everyMs: 2 });
  }

  #allow(name: string): void {
    this.#allowedEffects.set(name, (this.#allowedEffects.get(name) ?? 0) + 1);
  }

  #countEffects(name: string): number {
    return this.#desk.effects.filter((effect) => effect === name).length;
  }

  #pick<T>(choices: readonly T[]): T | undefined {
    return choices[Math.floor(this.#random() * choices.length)];
  }
}

/** Providers reject a call without a result, and an ID that occurs twice. */
function checkPrompt(prompt: LanguageModelV4Prompt): void {
  const texts = userTexts(prompt);
  expect([...new Set(texts)]).toEqual(texts);
  expect(prompt.at(-1)!.role).not.toBe("assistant");
  const parts = prompt.flatMap(({ role, content }) =>
    role === "system" ? [] : (content as { type: string; toolCallId: string }[]),
  );
  const idsOf = (type: string) => parts.filter((part) => part.type === type).map(({ toolCallId }) => toolCallId);
  expect([...new Set(idsOf("tool-call"))].sort()).toEqual(idsOf("tool-result").sort());
}

function findCard(page: TestChat, type?: string): { id: string; name: string } | undefined {
  const cards = page.messages.flatMap(({ parts }) => parts.filter(isToolUIPart));
  const card = cards.find((part) => part.state === "approval-requested" && part.type === (type ?? part.type));
  return card && { id: card.approval!.id, name: (card.input as { name: string }).name };
}

function describeLastTurn(messages: readonly UIMessage[]): unknown[] {
  return messages.slice(messages.findLastIndex(({ role }) => role === "user")).flatMap(({ id, parts }) =>
    parts.flatMap((part) => {
      if (isToolUIPart(part)) return [[id, part.type, part.input, part.state, part.output]];
      return part.type === "text" ? [[id, part.text]] : [];
    }),
  );
}

function textsOf(messages: readonly UIMessage[]): string[] {
  return messages.filter(({ role }) => role === "user").map(({ parts }) => (parts[0] as { text: string }).text);
}

function nameOf(text: string): string {
  return text.split(" ")[0]!;
}
