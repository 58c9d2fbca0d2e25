/** Runs the project of `init --template next` in a browser, under `next dev` and in production. */
import {
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, join, parse } from "node:path";
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest";
import { createProject as initProject } from "../../../bin/init/create-project.ts";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import { openBrowser } from "../../support/browser.ts";
import { errorWith, invalidField } from "../../support/error-matchers.ts";
import { freePort } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { type Child, run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { isLong } from "../../support/seed.ts";
import { requirePackages } from "../../support/tools.ts";
import { ConsolePage } from "../console/console-page.ts";
import { checkoutRoute, expectCheckoutToOutlastSigterm } from "./checkout-during-sigterm.ts";
import { addScriptedCases, expectRestartToKeepAnswer, expectTruthfulChat } from "./starter-chat-checks.ts";
import { expectRefundToResume, expectToFitWindow, linkPrograms, userEnv } from "./starter-project.ts";

const timeoutMs = 400_000;
const waitOptions = { timeoutMs: 120_000 };
const consoleToken = "the-token-of-the-console";
let browser: Awaited<ReturnType<typeof openBrowser>>;

beforeAll(async () => {
  for (const build of [buildConsole, buildIfNeeded]) {
    const { ok, output } = await build();
    expect(ok, output).toBe(true);
  }
  browser = await openBrowser();
}, timeoutMs);

afterAll(() => browser?.close());

/** Links the packages that the project and agentmatic declare, from the lock files of this checkout. */
function createNextProject(): string {
  const cwd = createProject();
  initProject(cwd, "node", { template: "next" });
  const read = (folder: string) => JSON.parse(readFileSync(join(cwd, folder, "package.json"), "utf8"));
  const declared = {
    ...read("vendor/agentmatic").dependencies,
    ...read(".").dependencies,
    ...read(".").devDependencies,
  };
  const sources = [requirePackages("backends"), join(root, "node_modules"), requirePackages("examples/chat")];
  for (const name of Object.keys(declared).filter((each) => each !== "agentmatic")) {
    const target = join(cwd, "node_modules", name);
    mkdirSync(dirname(target), { recursive: true });
    symlinkSync(realpathSync(sources.map((folder) => join(folder, name)).find(existsSync)!), target);
  }
  cpSync(join(cwd, "vendor/agentmatic"), join(cwd, "node_modules/agentmatic"), { recursive: true });
  linkPrograms(cwd);
  symlinkSync("../next/dist/bin/next", join(cwd, "node_modules/.bin/next"));
  const config = join(cwd, "next.config.ts");
  // Turbopack follows no link that leaves its root. No test reads a source map or builds twice.
  const turbopack = `export default { turbopack: { root: ${JSON.stringify(parse(cwd).root)} },
    experimental: { turbopackSourceMaps: false, turbopackInputSourceMaps: false, turbopackFileSystemCacheForBuild: false },`;
  writeFileSync(config, readFileSync(config, "utf8").replace("export default {", turbopack));
  return cwd;
}

function environmentOf(cwd: string): Record<string, string | undefined> {
  const env = userEnv();
  return {
    ...env,
    PATH: `${join(cwd, "node_modules/.bin")}:${env.PATH}`,
    NODE_ENV: undefined,
    NEXT_TELEMETRY_DISABLED: "1",
    NEXT_IGNORE_INCORRECT_LOCKFILE: "1",
    NODE_OPTIONS: `--require ${join(root, "test/fixtures/backends/loopback-only.cjs")}`,
  };
}

async function runScript(cwd: string, ...args: string[]): Promise<string> {
  const { code, output } = await run("npm", ["run", ...args], { cwd, env: environmentOf(cwd), timeoutMs });
  expect(code, output).toBe(0);
  return output;
}

async function serve(cwd: string, script: "dev" | "start", port: number, env: object): Promise<Child> {
  const { scripts } = JSON.parse(readFileSync(join(cwd, "package.json"), "utf8"));
  const options = { cwd, env: { ...environmentOf(cwd), PORT: String(port), ...env } };
  const server = await start("sh", ["-c", `exec env ${scripts[script]}`], options);
  // SIGTERM lets `next dev` stop its own child process.
  onTestFinished(async () => void (await server.stop(20_000)));
  await server.line(/Ready in/, waitOptions);
  return server;
}

/** Approves a refund on a phone, kills the process that makes it, and returns the server that has finished it. */
async function expectRefundToSurviveKill(cwd: string, script: "dev" | "start", port: number): Promise<Child> {
  const url = `http://127.0.0.1:${port}/`;
  const first = await serve(cwd, script, port, { REFUND_DELAY_MS: "600000" });
  // The first requests compile the routes under `next dev`, which can take longer than the browser waits.
  for (const path of ["", "api/chat/first/messages"]) expect((await fetch(url + path)).status, first.output).toBe(200);
  const page = await browser.newPage({ viewport: { width: 320, height: 568 } });
  const chat = new ConsolePage(page, url);
  await page.goto(url);
  await chat.press("Refund order 7");
  await chat.see("Approve", "main");
  await expectToFitWindow(page, `starter-next-${script}`);
  await chat.press("Approve");
  const [, pid] = await first.line(/Refunding order 7 in process (\d+)/, waitOptions);
  await chat.see("Running", ".tool");
  const chatUrl = page.url();
  // An open page would send requests to the next server. In production it stays open, and must reconnect.
  if (script === "dev") await page.goto("about:blank");
  process.kill(Number(pid), "SIGKILL");
  await first.stop(20_000);
  if (script === "start") await chat.see("Reconnecting", "output");
  // `next dev` times a few disk writes, and warns if they take over 200 ms, as they can on a busy machine.
  expect(first.output).not.toMatch(/warn|⚠(?!.*Slow filesystem)/i);

  // The open page knows only the first port, so in production too the refund resumes without a request.
  const second = await serve(cwd, script, script === "dev" ? port : await freePort(), {});
  await expectRefundToResume(cwd, first, second);
  if (script === "dev") await page.goto(chatUrl);
  else expect(await second.stop(30_000), second.output).toEqual({ code: 143, signal: null });
  const last = script === "dev" ? second : await serve(cwd, script, port, { CONSOLE_TOKEN: consoleToken });
  await page.waitForSelector('.assistant:has-text("Order 7 is refunded.")', { timeout: waitOptions.timeoutMs });
  expect(await chat.count("main .assistant")).toBe(1);
  await chat.see("Done", ".tool");
  await expect.poll(() => chat.count("output:empty")).toBe(1);
  expect(chat.errors).toEqual([]);
  await page.close();
  return last;
}

it.runIf(isLong)(
  "under next dev, a refund and an unsent message survive a kill, and the console and the chat guide's page work",
  async () => {
    const [cwd, port] = [createNextProject(), await freePort()];
    const guide = readFileSync(join(root, "docs/backend/chat.md"), "utf8");
    mkdirSync(join(cwd, "app/guide"));
    writeFileSync(join(cwd, "app/guide/page.jsx"), /^```jsx\n(.*?)^```/ms.exec(guide)![1]!);
    addScriptedCases(cwd);
    const server = await expectRefundToSurviveKill(cwd, "dev", port);

    const url = `http://127.0.0.1:${port}`;
    for (const path of ["guide", "agents/console"])
      expect((await fetch(`${url}/${path}`)).status, server.output).toBe(200);
    const browserPage = await browser.newPage({ viewport: { width: 900, height: 640 } });
    const page = new ConsolePage(browserPage, `${url}/agents/console`);
    await page.open("runs");
    await page.see("support", "main");
    await browserPage.goto(`${url}/guide`);
    await page.fill({ text: "Hello" });
    await browserPage.evaluate("document.querySelector('form').requestSubmit()");
    await page.see("Which order number");
    expect(page.errors).toEqual([]);
    await browserPage.close();

    const kill = async () => {
      process.kill(Number(/Refunding order 7 in process (\d+)/.exec(server.output)![1]), "SIGKILL");
      await server.stop(20_000);
    };
    const start = (env: object) => serve(cwd, "dev", port, env);
    await expectRestartToKeepAnswer({ browser, url }, { kill, start, reloadsPage: true });
  },
  timeoutMs,
);

it(
  "in production, it builds without variables, a refund survives a kill, the page is truthful, the console needs its token, and SIGTERM cuts off no request",
  async () => {
    const [cwd, port] = [createNextProject(), await freePort()];
    const sendReceipt = `after(async () => {
      await setTimeout(200);
      await app.graphs.support.invoke("Hello", { threadId: "receipt" });
      console.log("receipt sent");
    });`;
    const imports = 'import { after } from "next/server"; import { app } from "../../src/app.ts";';
    mkdirSync(join(cwd, "app/checkout"));
    writeFileSync(join(cwd, "app/checkout/route.ts"), imports + checkoutRoute(sendReceipt));
    addScriptedCases(cwd);
    renameSync(join(cwd, ".env.local"), join(cwd, "settings"));
    // Next.js warns about every first build if CI is set.
    expect(await runScript(cwd, "build")).not.toMatch(/⚠(?! No build cache)/);
    expect(existsSync(join(cwd, "agentmatic.db"))).toBe(false);
    renameSync(join(cwd, "settings"), join(cwd, ".env.local"));
    const server = await expectRefundToSurviveKill(cwd, "start", port);
    await expectTruthfulChat({ browser, url: `http://127.0.0.1:${port}/`, executor: server, name: "starter-next" });

    const runs = `http://127.0.0.1:${port}/agents/runs`;
    expect((await fetch(runs)).status).toBe(401);
    expect(await (await fetch(runs, { headers: { authorization: `Bearer ${consoleToken}` } })).text()).toContain(
      "support",
    );
    await expectCheckoutToOutlastSigterm(server, cwd, port);
    // Only .env.local names the store.
    expect(await runScript(cwd, "worker", "--", "--migrate")).toContain("the sqlite store");
    expect(await runScript(cwd, "test")).toContain("pass 3");
  },
  timeoutMs,
);

it("pins .env.local to a region, and refuses other runtimes and existing Next.js projects", () => {
  const cwd = createProject();
  expect(() => initProject(cwd, "deno", { template: "next" })).toThrow(invalidField("--runtime"));
  initProject(cwd, "node", { template: "next", region: "eu-central-1" });
  expect(readFileSync(join(cwd, ".env.local"), "utf8")).toMatch(/^AGENTMATIC_RESIDENCY=eu$/m);
  expect(readFileSync(join(cwd, ".gitignore"), "utf8")).toMatch(/^\.env\.local$/m);
  const existing = createProject({ "package.json": '{"dependencies":{"next":"16"}}' });
  expect(() => initProject(existing, "node", { template: "next" })).toThrow(errorWith("AlreadyExists"));
});
