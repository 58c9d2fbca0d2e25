/** Unmodified LangGraph front ends against replicas of `agentmatic serve` that front a cluster. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, it, vi } from "vitest";
import { openBrowser, type Page } from "../../support/browser.ts";
import { freeAddresses } from "../../support/free-port.ts";
import type { Child } from "../../support/process.ts";
import { agUiChat, browserChat, type Chat, serveChatPage } from "./support/chat-clients.ts";
import { startLoadBalancer } from "./support/load-balancer.ts";
import { preparedBy, projectConfig, type Server, startServer, startWorker } from "./support/processes.ts";

vi.setConfig({ testTimeout: 240_000, hookTimeout: 240_000 });

const cwd = mkdtempSync(join(tmpdir(), "agentmatic-serve-"));
const store = ["--store", "sqlite:./shared.db"];
const polling = { timeout: 40_000, interval: 200 };
const workers: Child[] = [];
let addresses: string[];
let replicas: Server[] = [];
let browser: Awaited<ReturnType<typeof openBrowser>>;
let pageUrl: string;
let api: string;

beforeAll(async () => {
  [browser, pageUrl] = await Promise.all([openBrowser(), serveChatPage()]);
  addresses = await freeAddresses(3);
  await addWorker();
  const args = ["serve", projectConfig, ...store, "--workers", addresses.join()];
  replicas = await Promise.all(addresses.map(() => startServer(cwd, args)));
  api = await startLoadBalancer(replicas);
});

afterAll(async () => {
  await browser?.close();
  await Promise.all([...workers, ...replicas.map(({ child }) => child)].map((child) => child.kill()));
  rmSync(cwd, { recursive: true, force: true });
});

it.each(["v1", "v2"])("useStream %s chats, reopens its thread and answers an interrupt", async (protocol) => {
  const page = await openPage({ protocol });
  const chat = browserChat(page);
  const messages = ["human: world", "ai: Hello world"];
  await chat.send("world");
  await expectIdle(chat, messages);
  await chat.send("ask me");
  await expectIdle(chat, [...messages, "human: ask me"], "Who are you?");

  const reopened = browserChat(await openPage({ protocol, thread: await page.innerText("code") }));
  await expectIdle(reopened, [...messages, "human: ask me"], "Who are you?");
  await reopened.send("Ada");
  await expectIdle(reopened, [...messages, "human: ask me", "human: Ada", "ai: Hello Ada"]);
});

it("the AG-UI adapter keeps a conversation", async () => {
  const chat = agUiChat(api);
  await chat.send("world");
  await expectIdle(chat, ["human: world", "ai: Hello world"]);
  await chat.send("again");
  await expectIdle(chat, ["human: world", "ai: Hello world", "human: again", "ai: Hello again"]);
});

it("every client shows a native agent's tool calls and answer", async () => {
  const messages = ["human: Weather?", "ai: ", "tool: sunny", "tool: sunny", "ai: It is sunny in both."];
  for (const [, chat] of await openChats("weather")) {
    await chat.send("Weather?");
    await expectIdle(chat, messages);
    await chat.send("Thanks");
    await expectIdle(chat, [...messages, "human: Thanks", "ai: Any time."]);
  }
});

it("every client ends with one answer after a worker and then a replica are killed", async () => {
  const chats = await openChats("chat");
  for (const [name, chat] of chats) await chat.send(`${name} gate1 gate2`);
  for (const [name, chat] of chats) await expectStreaming(chat, `Hello ${name}`);

  await addWorker();
  await workers[0]!.kill();
  writeFileSync(join(cwd, "gate1"), "");
  for (const [name, chat] of chats) await expectStreaming(chat, `Hello ${name} gate1`);

  await replicas[0]!.child.kill();
  writeFileSync(join(cwd, "gate2"), "");
  for (const [name, chat] of chats) {
    const prompt = `${name} gate1 gate2`;
    await expectIdle(chat, [`human: ${prompt}`, `ai: Hello ${prompt}`]);
    expect(preparedBy(cwd, prompt)).toEqual([workers[0]!.pid]);
  }
});

it("every client ends with one answer after a worker and its replica are killed together", async () => {
  const chats = await openChats("chat");
  for (const [name, chat] of chats) await chat.send(`${name} gate3`);
  for (const [name, chat] of chats) await expectStreaming(chat, `Hello ${name}`);
  const victims = [workers.at(-1)!, replicas.find(({ child }) => !child.exitStatus)!.child];
  await addWorker();
  await Promise.all(victims.map((child) => child.kill()));
  writeFileSync(join(cwd, "gate3"), "");
  for (const [name, chat] of chats) await expectIdle(chat, [`human: ${name} gate3`, `ai: Hello ${name} gate3`]);
});

async function openChats(graph: string): Promise<[name: string, chat: Chat][]> {
  return Object.entries({
    v1: browserChat(await openPage({ protocol: "v1", graph })),
    v2: browserChat(await openPage({ protocol: "v2", graph })),
    agUi: agUiChat(api, graph),
  });
}

async function addWorker(): Promise<void> {
  workers.push(await startWorker(cwd, ["--graphs", projectConfig, ...store, "--listen", addresses[workers.length]!]));
}

async function openPage(query: Record<string, string>): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 600, height: 300 } });
  await page.goto(`${pageUrl}?${new URLSearchParams({ api, ...query })}`);
  return page;
}

async function expectIdle(chat: Chat, messages: string[], question?: string): Promise<void> {
  await expect.poll(chat.view, polling).toEqual({ messages, question, isLoading: false });
}

async function expectStreaming(chat: Chat, text: string): Promise<void> {
  const messages = expect.arrayContaining([expect.stringContaining(text)]);
  await expect.poll(chat.view, polling).toEqual({ messages, isLoading: true });
}
