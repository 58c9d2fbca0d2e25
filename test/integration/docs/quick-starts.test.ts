/** Follows each quick start with the files and `curl` commands that its page shows. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { beforeAll, expect, it } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { freePort } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { start } from "../../support/process.ts";
import { findBinary } from "../../support/runtimes.ts";
import { requireTool } from "../../support/tools.ts";
import { until } from "../../support/wait.ts";

const timeoutMs = 90_000;
const slowStep = /in process (\d+) with key (\S+)/;
const binary = (name: "deno" | "bun") => requireTool("runtimes", () => findBinary(name));
const next = (route: string) => () => [process.execPath, join(import.meta.dirname, "serve-next-route.ts"), route];

interface QuickStart {
  /** The path below docs/, without its extension. */
  readonly page: string;
  /** The page from which this one tells the reader to copy `instrumentation.ts`. */
  readonly bootPage?: string;
  readonly runtime: string;
  readonly command: () => string[];
  /** Printed by the step that finishes before the kill. */
  readonly finishedStep: string;
  /** Printed once the slow step has finished after the restart. */
  readonly lastLine: RegExp;
  /** Matches the response to the page's second request, if it has one. */
  readonly result?: RegExp;
}

const hono = {
  page: "backend/hono",
  finishedStep: "Charging order 7",
  lastLine: /is shipped/,
  result: /succeeded.*"shipped"/,
};
const chat = { runtime: "Node", finishedStep: "The model chooses a tool" };
const quickStarts: QuickStart[] = [
  { ...hono, runtime: "Bun", command: () => [binary("bun"), "server.ts"] },
  { ...hono, runtime: "Deno", command: () => [binary("deno"), "run", "-A", "server.ts"] },
  {
    ...chat,
    page: "backend/nextjs",
    command: next("app/api/chat/[[...path]]/route.ts"),
    lastLine: /The model answers/,
    result: /"text":"Order 7 is refunded\."/,
  },
  {
    ...chat,
    page: "guides/ai-sdk",
    bootPage: "backend/nextjs",
    command: next("app/api/chat/route.ts"),
    lastLine: /Saving to c1: .*Refunded order 7.*Order 7 is refunded/,
  },
];

beforeAll(async () => {
  expect(await buildIfNeeded()).toMatchObject({ ok: true });
}, 300_000);

it.concurrent.for(quickStarts)(
  "$page on $runtime finishes its work after a kill, without a request",
  { timeout: 300_000 },
  async ({ page, bootPage, command, finishedStep, lastLine, result }, { onTestFinished }) => {
    const markdown = readPage(page);
    const boot = bootPage ? /^```ts [^\n]*?file=instrumentation\.ts\n.*?^```/ms.exec(readPage(bootPage))![0] : "";
    const cwd = writeProject(`${markdown}\n${boot}`);
    onTestFinished(() => rmSync(cwd, { recursive: true, force: true }));
    const port = String(await freePort());
    const [submit, read] = readRequests(markdown, port);
    const startServer = async () => {
      const [program, ...args] = command();
      const server = await start(program!, args, { cwd, env: { PORT: port, NO_COLOR: "1" } });
      onTestFinished(() => server[Symbol.asyncDispose]());
      return server;
    };

    const first = await startServer();
    // Any status shows that the server listens.
    const isListening = () => fetch(`http://127.0.0.1:${port}`, { method: "HEAD" }).then(Boolean, () => false);
    await until(async () => first.exitStatus !== undefined || (await isListening()), { what: "a server", timeoutMs });
    const response = submit!().catch(() => "The kill has cut off the stream.");
    const [, pid, key] = await first.line(slowStep, { timeoutMs });
    expect(Number(pid)).toBe(first.pid);
    await first.kill();
    await response;

    const second = await startServer();
    expect((await second.line(slowStep, { timeoutMs }))[2]).toBe(key);
    await second.line(lastLine, { timeoutMs });
    if (result) await until(async () => result.test(await read!()), { what: `${result}`, timeoutMs });
    expect(first.output).toContain(finishedStep);
    expect(second.output).not.toContain(finishedStep);
    expect(await second.stop(30_000)).toMatchObject({ code: 0 });
  },
);

function readPage(page: string): string {
  return readFileSync(join(root, "docs", `${page}.md`), "utf8");
}

/** Writes the code blocks that are marked `file=` to a new project that has the page's dependencies. */
function writeProject(markdown: string): string {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-quick-start-"));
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

/** Turns each `curl` command into a function that sends its request and returns the response's text. */
function readRequests(markdown: string, port: string): (() => Promise<string>)[] {
  const commands = markdown.matchAll(/^curl (.*?)127\.0\.0\.1:3000(\S+)(?: \\\n +--json '(.*)')?/gm);
  return [...commands].map(([, flags, path, body]) => async () => {
    const method = body || flags!.includes("POST") ? "POST" : "GET";
    const init = { method, headers: { "content-type": "application/json" }, body };
    return await (await fetch(`http://127.0.0.1:${port}${path}`, init)).text();
  });
}
