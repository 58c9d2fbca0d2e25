/** Every process is replaced in turn while three pages in a browser show one answer each. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it } from "vitest";
import { openBrowser } from "../../support/browser.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { start } from "../../support/process.ts";
import { browserChat, type ChatView, serveChatPage } from "./support/chat-clients.ts";
import { startLoadBalancer } from "./support/load-balancer.ts";
import { type Server, startServer, startupTimeout, startWorker } from "./support/processes.ts";

const graphs = join(import.meta.dirname, "project/counter.ts");
const store = ["--store", "sqlite:./shared.db"];
const recordViews = `globalThis.views = [];
new MutationObserver(() => views.push(JSON.parse(document.querySelector("pre").textContent)))
  .observe(document.querySelector("pre"), { childList: true, characterData: true, subtree: true })`;

it("a rolling restart never erases, repeats or fails an answer", { timeout: 280_000 }, async () => {
  await using stack = new AsyncDisposableStack();
  const cwd = stack.adopt(mkdtempSync(join(tmpdir(), "agentmatic-restart-")), (path) =>
    rmSync(path, { recursive: true }),
  );
  const addresses = await freeAddresses(2);
  const addWorker = async (address: string) =>
    stack.use(await startWorker(cwd, ["--graphs", graphs, ...store, "--listen", address, "--drain-ms", "120000"]));
  const addServer = async () =>
    stack.adopt(
      await startServer(cwd, ["serve", graphs, ...store, "--workers", addresses.join()]),
      async ({ child }) => void (await child.kill()),
    );
  const addBackend = async (): Promise<Server> => {
    const args = [join(import.meta.dirname, "support/chat-backend.ts"), addresses.join()];
    const child = stack.use(await start(process.execPath, args, { cwd }));
    return { child, apiUrl: (await child.line(/^http:\S+/, startupTimeout))[0] };
  };
  const worker = await addWorker(addresses[0]!);
  const browser = stack.adopt(await openBrowser(), (opened) => opened.close());
  const [servers, backends, langGraphPage, aiSdkPage] = await Promise.all([
    Promise.all([addServer(), addServer()]),
    Promise.all([addBackend(), addBackend()]),
    serveChatPage(),
    serveChatPage(join(import.meta.dirname, "support/ai-sdk-page.js")),
  ]);
  const api = await startLoadBalancer(servers);
  const urls = [
    ...["v1", "v2"].map((protocol) => `${langGraphPage}?api=${api}&graph=counter&protocol=${protocol}`),
    `${aiSdkPage}?api=${await startLoadBalancer(backends)}`,
  ];
  const pages = await Promise.all(
    urls.map(async (url) => {
      const page = await browser.newPage({ viewport: { width: 600, height: 300 } });
      await page.goto(url);
      await browserChat(page).send("Count");
      await page.evaluate(recordViews);
      return page;
    }),
  );
  let answer = "ai: ";
  const say = async (word: string, isLoading = true) => {
    writeFileSync(join(cwd, word.trim()), "");
    answer += word;
    const views = () => Promise.all(pages.map((page) => browserChat(page).view()));
    await expect
      .poll(views, { timeout: 60_000 })
      .toEqual(pages.map(() => ({ messages: ["human: Count", answer], isLoading })));
  };

  await say("word-01 ");
  await Promise.all([servers[0].child.stop(60_000), addWorker(addresses[1]!)]);
  await say("word-02 ");
  await backends[0].child.stop(60_000);
  await say("word-03 ");
  const drained = worker.stop(120_000);
  await say("word-04 ");
  await say("word-05", false);
  expect(await drained).toMatchObject({ code: 0 });

  for (const page of pages) {
    const views = await page.evaluate<ChatView[]>("views");
    const texts = views.map(({ messages }) => messages[1] ?? "");
    expect(texts.at(-1)).toBe(answer);
    expect(texts.filter((text, index) => !text.startsWith(texts[index - 1] ?? ""))).toEqual([]);
    expect(views.filter(({ error }) => error)).toEqual([]);
  }
});
