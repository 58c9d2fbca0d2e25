/** A page in a browser follows one turn while its two replicas are replaced. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { expect, it } from "vitest";
import { bind } from "../../../adapters/host/network/bind.ts";
import { openBrowser, type Page } from "../../support/browser.ts";
import { start } from "../../support/process.ts";
import { serveChatPage } from "./support/chat-clients.ts";
import { type Server, startupTimeout } from "./support/processes.ts";

const patience = { timeout: 60_000 };

it("a turn's page equals the plain route's after a SIGTERM and a kill", { timeout: 280_000 }, async () => {
  await using stack = new AsyncDisposableStack();
  const cwd = stack.adopt(mkdtempSync(join(tmpdir(), "agentmatic-turn-")), (path) => rmSync(path, { recursive: true }));
  writeFileSync(join(cwd, "list.txt"), "an item\n".repeat(10_000));
  const addBackend = async (...args: string[]): Promise<Server> => {
    const child = stack.use(
      await start(process.execPath, [join(import.meta.dirname, "support/turn-backend.ts"), ...args], { cwd }),
    );
    return { child, apiUrl: (await child.line(/^http:\S+/, startupTimeout))[0] };
  };
  const browser = stack.adopt(await openBrowser(), (opened) => opened.close());
  const first = await addBackend();
  const [second, plain, pageUrl] = await Promise.all([
    addBackend(),
    addBackend("plain"),
    serveChatPage(join(import.meta.dirname, "support/turn-page.js")),
  ]);
  const proxy = await startProxy(pageUrl);
  const sendAndApprove = async (backend: Server) => {
    proxy.backend = backend;
    const page = await browser.newPage({ viewport: { width: 600, height: 300 } });
    await page.goto(proxy.url);
    await page.setInputFiles("input", join(cwd, "list.txt"));
    await page.click("#send");
    await page.click("#approve");
    return page;
  };
  const restart = async (end: () => Promise<unknown>, next: () => Promise<Server>) => {
    const { refusals } = proxy;
    proxy.backend = undefined;
    await end();
    await expect.poll(() => proxy.refusals, patience).toBeGreaterThan(refusals + 1);
    proxy.backend = await next();
  };

  const page = await sendAndApprove(first);
  await first.child.line(/waiting at payment/, startupTimeout);
  await restart(
    () => first.child.stop(60_000),
    async () => second,
  );
  await second.child.line(/waiting at payment/, startupTimeout);
  const third = await addBackend();
  writeFileSync(join(cwd, "payment"), "");
  await expect.poll(() => page.innerText("pre"), patience).toContain("Paid ");
  await restart(
    () => second.child.kill(),
    async () => third,
  );
  writeFileSync(join(cwd, "answer"), "");
  const view = await readFinalView(page);

  expect(view).toEqual(await readFinalView(await sendAndApprove(plain)));
  expect(view).toMatchObject({ cart: ["item"], errors: [], messages: [{ role: "user" }, { role: "assistant" }] });
  expect([first, second, third].flatMap(({ child }) => child.output.match(/^charged$/gm) ?? [])).toHaveLength(1);
});

async function readFinalView(page: Page): Promise<unknown> {
  await expect.poll(() => page.innerText("pre"), patience).toMatch(/"status":"ready".*"for \d+ characters\./);
  return JSON.parse(await page.innerText("pre"));
}

/** Serves the page and its API on one origin, and answers 502 while it has no backend. */
async function startProxy(pageUrl: string): Promise<{ url: string; backend: Server | undefined; refusals: number }> {
  const server = createServer((incoming, outgoing) => {
    const { url = "/", method, headers } = incoming;
    const target = url.startsWith("/api/") ? proxy.backend?.apiUrl : pageUrl;
    if (!target) {
      proxy.refusals++;
      return void outgoing.writeHead(502).end("Bad Gateway");
    }
    const forwarded = request(new URL(url, target), { method, headers, agent: false }, (response) => {
      outgoing.writeHead(response.statusCode!, response.headers).flushHeaders();
      // Connection errors are expected, because replicas are killed.
      pipeline(response, outgoing, () => undefined);
    });
    incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
  }).unref();
  const { port } = await bind(server, { host: "127.0.0.1", port: 0 });
  const proxy = { url: `http://127.0.0.1:${port}/`, backend: undefined as Server | undefined, refusals: 0 };
  return proxy;
}
