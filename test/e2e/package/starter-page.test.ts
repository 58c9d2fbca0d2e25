/** Goes from `init` to an approved refund in a browser. */
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { join } from "node:path";
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import { openBrowser } from "../../support/browser.ts";
import { freePort } from "../../support/free-port.ts";
import { createDatabase } from "../../support/postgres.ts";
import { runtimes } from "../../support/runtimes.ts";
import { sampled } from "../../support/seed.ts";
import { ConsolePage } from "../console/console-page.ts";
import {
  addScriptedCases,
  allChecks,
  backendChecks,
  expectRestartToKeepAnswer,
  expectTruthfulChat,
} from "./starter-chat-checks.ts";
import { configure, expectToFitWindow, init, startApplication, startWorker } from "./starter-project.ts";

const timeoutMs = 240_000;
let browser: Awaited<ReturnType<typeof openBrowser>>;

beforeAll(async () => {
  for (const build of [buildConsole, buildIfNeeded]) {
    const { ok, output } = await build();
    expect(ok, output).toBe(true);
  }
  browser = await openBrowser();
}, 2 * timeoutMs);

afterAll(() => browser?.close());

const projects = runtimes().flatMap((runtime, row) =>
  sampled(["chat", "ai-sdk"], 1, row).map((template) => ({ runtime, template })),
);

it.each(projects)(
  "the $template project on $runtime.name refunds after a restart, and remembers its user in a new chat",
  async ({ runtime, template }) => {
    const cwd = await init(runtime, ...(template === "chat" ? [] : ["--template", template]));
    const first = await startApplication(cwd, runtime.name);
    const page = await browser.newPage({ viewport: { width: 900, height: 640 } });
    onTestFinished(() => page.close());
    const chat = new ConsolePage(page, first.url);
    await page.goto(first.url);
    await chat.press("Remember that I prefer email");
    await chat.see("I will remember that.", ".assistant");
    await page.fill("input", "Refund <b>order</b> 7");
    await chat.press("Send");
    await chat.see("Approve", "main");
    const folder = process.env.AGENTMATIC_TEST_SCREENSHOTS;
    if (folder) await page.screenshot({ path: join(folder, `starter-${template}-${runtime.name}.png`) });
    await first.backend.kill();

    const { url, backend } = await startApplication(cwd, runtime.name);
    await page.goto(url + new URL(page.url()).search);
    await chat.see("Refund <b>order</b> 7", "main");
    await chat.press("Approve");
    await chat.see("Order 7 is refunded.", ".assistant");
    await chat.see("Done", ".tool:has-text('refund')");
    await backend.line(/Refunding order 7/);
    expect(first.backend.output).not.toContain("Refunding");

    await chat.press("New chat");
    await page.waitForSelector("main:empty");
    await page.goto(url);
    await chat.press("What do you know about me?");
    await chat.see("You told me: I prefer email", "main");

    await page.waitForSelector("role=link[name='Console']");
    await page.goto(`${await page.evaluate("document.querySelector('a').href")}#/runs`);
    await chat.see("support", "main");
    expect(chat.errors).toEqual([]);
  },
  timeoutMs,
);

it.each([
  { template: "chat", store: "SQLite", checks: allChecks },
  // This template has the same page.
  { template: "ai-sdk", store: "Postgres with a worker", checks: backendChecks },
])(
  "the $template page on $store keeps browsers and tabs apart, and claims nothing that has not happened",
  async ({ template, store, checks }) => {
    const cwd = await init(runtimes()[0]!, "--template", template);
    addScriptedCases(cwd);
    if (store !== "SQLite") configure(cwd, `DATABASE_URL=${await createDatabase()}`);
    const worker = store === "SQLite" ? undefined : await startWorker(cwd);
    const { url, backend } = await startApplication(cwd, "node");
    await expectTruthfulChat({ browser, url, executor: worker ?? backend, name: `starter-${template}` }, checks);
  },
  timeoutMs,
);

it.each(sampled(runtimes()))(
  "dev on $name serves the chat and the report's schedule, and applies an edit to the same conversation",
  async (runtime) => {
    const [cwd, port] = [await init(runtime), await freePort()];
    const { url, backend } = await startApplication(cwd, runtime.name, port, "dev");
    // The watcher stops its child on SIGTERM.
    onTestFinished(async () => void (await backend.stop(30_000)));
    const read = (path: string, init?: RequestInit) =>
      fetch(url + path, init).then((response) => response.text(), String);
    const say = (text: string) => read("threads/42/messages", { method: "POST", body: JSON.stringify({ text }) });
    expect(await read("")).toContain("<title>Support</title>");
    await expect.poll(() => read("agents/schedules"), { timeout: 30_000 }).toContain("daily-report");
    expect(await say("Remember that I prefer email")).toContain("I will remember that.");
    const agent = join(cwd, "src/agent.ts");
    writeFileSync(agent, readFileSync(agent, "utf8").replace("You told me", "You said"));
    await expect
      .poll(() => say("What do you know about me?"), { timeout: 60_000, interval: 500 })
      .toContain("You said: I prefer email");
  },
  timeoutMs,
);

it(
  "the page fits a phone, needs no inline script, and finishes a refund across a kill and a second message without a reload",
  async () => {
    const [cwd, port] = [await init(runtimes()[0]!), await freePort()];
    configure(cwd, "REFUND_DELAY_MS=600000");
    const routes = join(cwd, "src/routes.ts");
    const policy = `secureHeaders({ contentSecurityPolicy: { scriptSrc: ["'self'"] } })`;
    const guarded = readFileSync(routes, "utf8").replace("new Hono()", `new Hono().use(${policy})`);
    writeFileSync(routes, `import { secureHeaders } from "hono/secure-headers";\n${guarded}`);
    const { url, backend } = await startApplication(cwd, "node", port);
    const page = await browser.newPage({ viewport: { width: 320, height: 568 } });
    onTestFinished(() => page.close());
    const chat = new ConsolePage(page, url);
    expect((await fetch(url)).headers.get("content-security-policy")).toBe("script-src 'self'");
    await page.goto(url);
    await chat.press("Refund order 7");
    await chat.see("Approve", "main");
    await expectToFitWindow(page, "starter-phone");
    await chat.press("Approve");
    await backend.line(/Refunding order 7/);
    await chat.see("Running", ".tool");
    await page.fill("input", "Thanks!");
    await chat.press("Send");
    await chat.see("Thanks!", ".user:not(.sending, .unsent)");
    await backend.kill();
    await chat.see("Reconnecting", "output");
    await expectToFitWindow(page, "starter-reconnecting");

    configure(cwd, "REFUND_DELAY_MS=0");
    await startApplication(cwd, "node", port);
    await chat.see("Order 7 is refunded.", "main");
    await chat.see("Which order number", "main");
    expect(await chat.count("output:empty")).toBe(1);
    expect(chat.errors).toEqual([]);
  },
  timeoutMs,
);

it(
  "a message that is sent or resent after a restart waits for the interrupted answer",
  async () => {
    const [cwd, port] = [await init(runtimes()[0]!), await freePort()];
    addScriptedCases(cwd);
    const { url, backend } = await startApplication(cwd, "node", port);
    const start = async ({ STORY_ENDS }: { STORY_ENDS: string }) => {
      configure(cwd, `STORY_ENDS=${STORY_ENDS}`);
      return (await startApplication(cwd, "node", port)).backend;
    };
    await expectRestartToKeepAnswer({ browser, url }, { kill: () => backend.kill(), start, reloadsPage: false });
  },
  timeoutMs,
);

it(
  "knowing a visitor's ID gives no access to their chat",
  async () => {
    const { url } = await startApplication(await init(runtimes()[0]!), "node");
    const post = (path: string, body: object) =>
      fetch(url + path, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify(body),
      });
    const message = { id: "m1", role: "user", parts: [{ type: "text", text: "Refund order 7" }] };
    const first = await post("api/chat", { id: "c1", message });
    await first.text();
    const cookie = first.headers.get("set-cookie")!.split(";")[0]!;
    const runs = await (await fetch(`${url}agents/runs`)).text();
    const [user] = /visitor-\w+/.exec(runs)!;
    expect(runs).not.toContain(cookie.split("=")[1]);

    const history = async (headers = {}) => await (await fetch(`${url}api/chat/c1/messages`, { headers })).json();
    expect(await history({ cookie })).toHaveLength(2);
    expect([await history(), await history({ cookie: `visitor=${user}` })]).toEqual([[], []]);
    const refusal = await post(`threads/${user}%2Fc1/approval`, { approved: true });
    expect([refusal.status, await refusal.text()]).toEqual([400, expect.stringContaining("slash")]);
  },
  timeoutMs,
);

it(
  "a backend whose address is configured serves the page without the console",
  async () => {
    const cwd = await init(runtimes()[0]!);
    configure(cwd, "APP_HOST=127.0.0.1");
    const { url } = await startApplication(cwd, "node");
    const statuses = ["", "agents/console/", "agents/runs"].map(async (path) => (await fetch(url + path)).status);
    expect(await Promise.all(statuses)).toEqual([200, 404, 404]);
  },
  timeoutMs,
);

it(
  "an empty APP_HOST keeps the backend on loopback, and closed to other sites",
  async () => {
    const cwd = await init(runtimes()[0]!);
    configure(cwd, "APP_HOST=");
    const { url } = await startApplication(cwd, "node");
    expect(url).toMatch(/^http:\/\/127\.0\.0\.1:/);
    const statusOf = async (method: string, path: string, headers = {}) => {
      const [response] = await once(request(url + path, { method, headers }).end(), "response");
      return response.resume().statusCode;
    };
    expect(await statusOf("GET", "api/chat/c1/messages")).toBe(200);
    expect(await statusOf("GET", "api/chat/c1/messages", { host: "rebound.invalid" })).toBe(403);
    expect(await statusOf("POST", "threads/t/approval", { host: "rebound.invalid" })).toBe(403);
    expect(await statusOf("POST", "threads/t/approval", { "sec-fetch-site": "cross-site" })).toBe(403);
  },
  timeoutMs,
);
