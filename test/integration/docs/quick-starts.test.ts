/** Follows each quick start with the files and `curl` commands that its page shows. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { beforeAll, expect, it, onTestFinished } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { freePort } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { run, start } from "../../support/process.ts";
import { findBinary } from "../../support/runtimes.ts";
import { requireTool } from "../../support/tools.ts";
import { until } from "../../support/wait.ts";

const timeoutMs = 90_000;
const staffToken = crypto.randomUUID();
const binary = (name: "deno" | "bun") => requireTool("runtimes", () => findBinary(name));
const next = (route: string) => [process.execPath, join(import.meta.dirname, "serve-next-route.ts"), route];
const denoPreload = "./node_modules/agentmatic/dist/bin/preload.js";
const readPage = (page: string) => readFileSync(join(root, "docs", `${page}.md`), "utf8");

beforeAll(async () => {
  expect(await buildIfNeeded()).toMatchObject({ ok: true });
}, 300_000);

it.for([
  {
    page: "backend/hono",
    runtime: "Bun",
    command: () => [binary("bun"), "--preload", "agentmatic/preload", "server.ts"],
  },
  {
    page: "backend/hono",
    runtime: "Deno",
    command: () => [binary("deno"), "run", "-A", "--preload", denoPreload, "server.ts"],
  },
  { page: "backend/nextjs", runtime: "Node", command: () => next("app/api/chat/[[...path]]/route.ts") },
])("$page on $runtime responds as the page shows", { timeout: 300_000 }, async ({ page, command }) => {
  const markdown = readPage(page);
  const port = String(await freePort());
  const server = await startServer(command(), writeProject(markdown), port);
  await expectShownResponses(markdown, port);
  expect(await server.stop(30_000)).toMatchObject({ code: 0 });
});

it("the Hono quick start moves to Deno and Bun workers in the EU", { timeout: 300_000 }, async () => {
  const [markdown, appPage] = [readPage("backend/hono"), readPage("backend/app")];
  const [port, denoPort, bunPort] = [String(await freePort()), await freePort(), await freePort()];
  const blocksOf = (file: string) =>
    [...appPage.matchAll(/^```sh file=(\S+)\n(.*?)^```/gms)]
      .flatMap(([, name, text]) => (name === file ? [text] : []))
      .join("")
      .replace(/909[02]/g, (shown) => String(shown === "9090" ? denoPort : bunPort));
  const cwd = writeProject(markdown.replace(".llm(model)", /`(\.llm\(model, .*?)`/.exec(appPage)![1]!));
  writeFileSync(join(cwd, ".env"), blocksOf(".env"));
  mkdirSync(join(cwd, "node_modules/.bin"));
  for (const name of ["agentmatic", "agentmatic-worker"])
    symlinkSync(join(root, `dist/bin/${name}.js`), join(cwd, "node_modules/.bin", name));

  for (const line of blocksOf("workers.sh").trim().split("\n")) {
    const [runtime, ...args] = line.split(" ");
    const worker = await start(binary(runtime as "deno" | "bun"), args, { cwd });
    // Bun starts the command as a child, which it passes SIGTERM but cannot pass SIGKILL.
    onTestFinished(async () => void (await worker.stop(30_000)));
    await worker.line(/listening on/, { timeoutMs });
  }
  await startServer([binary("bun"), "--preload", "agentmatic/preload", "server.ts"], cwd, port);
  await expectShownResponses(markdown, port);
  const audit = await run(binary("bun"), ["--bun", "agentmatic", "audit", "--since", "1h"], { cwd, timeoutMs });
  expect(audit).toMatchObject({ code: 0, output: expect.stringContaining("eu-west-1") });
});

it("guides/ai-sdk finishes its answer after a kill, without a request", { timeout: 300_000 }, async () => {
  const slowStep = /in process (\d+) with key (\S+)/;
  const markdown = readPage("guides/ai-sdk");
  // The page tells its reader to copy this file.
  const [boot] = /^```ts file=instrumentation\.ts\n.*?^```/ms.exec(readPage("backend/nextjs"))!;
  const [cwd, port] = [writeProject(`${markdown}\n${boot}`), String(await freePort())];

  const first = await startServer(next("app/api/chat/route.ts"), cwd, port);
  const response = sendCurl(markdown, port).catch(() => "The kill has cut off the stream.");
  const [, pid, key] = await first.line(slowStep, { timeoutMs });
  expect(Number(pid)).toBe(first.pid);
  await first.kill();
  await response;

  const second = await startServer(next("app/api/chat/route.ts"), cwd, port);
  expect((await second.line(slowStep, { timeoutMs }))[2]).toBe(key);
  await second.line(/Saving to c1: .*Refunded order 7.*Order 7 is refunded/, { timeoutMs });
  expect(first.output).toContain("The model chooses a tool");
  expect(second.output).not.toContain("The model chooses a tool");
  expect(await second.stop(30_000)).toMatchObject({ code: 0 });
});

async function startServer([program, ...args]: string[], cwd: string, port: string) {
  const server = await start(program!, args, { cwd, env: { PORT: port, NO_COLOR: "1", STAFF_TOKEN: staffToken } });
  onTestFinished(() => server[Symbol.asyncDispose]());
  // Any status shows that the server listens.
  const isListening = () => fetch(`http://127.0.0.1:${port}`, { method: "HEAD" }).then(Boolean, () => false);
  await until(async () => server.exitStatus !== undefined || (await isListening()), { what: "a server", timeoutMs });
  expect(server.exitStatus, server.output).toBeUndefined();
  return server;
}

/** Writes the code blocks that are marked `file=` to a new project that has the page's dependencies. */
function writeProject(markdown: string): string {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-quick-start-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  for (const [, name, code] of markdown.matchAll(/^```ts [^\n]*?file=(\S+)\n(.*?)^```/gms)) {
    mkdirSync(dirname(join(folder, name!)), { recursive: true });
    writeFileSync(join(folder, name!), code!);
  }
  const dependencies = { "@hono/node-server": "*", agentmatic: "*", ai: "*", hono: "*", zod: "*" };
  writeFileSync(join(folder, "package.json"), JSON.stringify({ type: "module", dependencies }));
  mkdirSync(join(folder, "node_modules/@hono"), { recursive: true });
  for (const name of Object.keys(dependencies))
    symlinkSync(name === "agentmatic" ? root : join(root, "node_modules", name), join(folder, "node_modules", name));
  return folder;
}

/**
 * Sends each `curl` command, and compares its response with the comment below it. There, `…` stands for any text, and a
 * name such as RUN_ID for a value that later commands use.
 */
async function expectShownResponses(markdown: string, port: string): Promise<void> {
  const values: Record<string, string> = {};
  const exchanges = [...markdown.matchAll(/^(curl .*?)\n# ([^\n]*)/gms)];
  expect(exchanges.length).toBeGreaterThan(1);
  for (const [, shownCommand, shownResponse] of exchanges) {
    const command = shownCommand!.replace(/[A-Z]+_ID/g, (name) => values[name]!);
    const literal = shownResponse!.replace(/[.{}]/g, "\\$&");
    const pattern = new RegExp(literal.replace(/ ?… ?/g, ".*").replace(/[A-Z]+_ID/g, '(?<$&>[^"]+)'), "s");
    // A status is read until its run has finished.
    const isRead = !/--json|POST/.test(command);
    if (isRead) await until(async () => pattern.test(await sendCurl(command, port)), { what: command, timeoutMs });
    const response = await sendCurl(command, port);
    expect(response).toMatch(pattern);
    Object.assign(values, pattern.exec(response)!.groups);
  }
}

/** Sends the request of the first `curl` command in `text`, and returns the response's body. */
async function sendCurl(text: string, port: string): Promise<string> {
  const [, flags, path, body] = /^curl (.*?)127\.0\.0\.1:3000(\S+)(?: \\\n +--json '(.*)')?/m.exec(text)!;
  const method = body || flags!.includes("POST") ? "POST" : "GET";
  const authorization = /-H "Authorization: (.*?)"/.exec(flags!)?.[1]?.replace("$STAFF_TOKEN", staffToken);
  const init = {
    method,
    headers: { "content-type": "application/json", ...(authorization && { authorization }) },
    body,
  };
  return await (await fetch(`http://127.0.0.1:${port}${path}`, init)).text();
}
