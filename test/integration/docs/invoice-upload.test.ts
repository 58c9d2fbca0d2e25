/** Follows the recipe in a browser, with the code that its page shows. */
import { mkdirSync, readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { build } from "rolldown";
import { expect, it, onTestFinished } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { openBrowser } from "../../support/browser.ts";
import { freePort } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { until } from "../../support/wait.ts";
import { snippetsOf } from "./extract-snippets.ts";

const timeoutMs = 90_000;
const recipe = "docs/backend/runs.md";
const token = "0123456789abcdef0123456789abcdef";
const lines = Array.from({ length: 12 }, (_, index) => `item-${index},10`);

it("an upload shows its progress and outcome through reloads and kills", { timeout: 300_000 }, async () => {
  expect(await buildIfNeeded()).toMatchObject({ ok: true });
  const cwd = await createInvoiceProject();
  const env = { PORT: String(await freePort()), STAFF_TOKENS: `sam ${token} read,run` };
  const url = `http://127.0.0.1:${env.PORT}`;
  const startServer = async () => {
    const server = await start(process.execPath, ["server.ts"], { cwd, env });
    onTestFinished(() => server[Symbol.asyncDispose]());
    await server.line(/port/, { timeoutMs });
    return server;
  };
  const callAsStaff = async (path: string, body?: object) => {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const init = body ? { method: "POST", headers, body: JSON.stringify(body) } : { headers };
    return await (await fetch(`${url}/staff${path}`, init)).text();
  };
  const browser = await openBrowser();
  onTestFinished(() => browser.close());
  const page = await browser.newPage({ viewport: { width: 600, height: 200 } });
  const see = (text: RegExp) =>
    until(async () => text.test(await page.innerText("output").catch(() => "")), { what: `${text}`, timeoutMs });

  const first = await startServer();
  await page.goto(url);
  await page.setInputFiles("input", join(cwd, "invoice.csv"));
  await see(/^Checking line ([3-9]|1\d) of 12$/);
  const address = await page.evaluate<string>("location.href");
  const id = new URL(address).searchParams.get("run")!;
  await first.kill();
  await see(/^Checking line \d+ of 12 \(reconnecting\)$/);

  const second = await startServer();
  await see(/^Waiting for staff$/);
  // The run reports that progress before it stores its interrupt.
  const readStatus = async () => (await (await fetch(`${url}/runs/${id}/status`)).json()) as { interrupts: unknown[] };
  await until(async () => (await readStatus()).interrupts.length > 0, { what: "the interrupt", timeoutMs });
  await second.kill();
  const third = await startServer();
  await page.goto(address);
  await see(/^Waiting for staff$/);

  const shown = await readStatus();
  expect(shown).toMatchObject({ interrupts: [{ value: { reason: "staff-approval", untilMs: expect.any(Number) } }] });
  expect(JSON.stringify(shown)).not.toContain("total");
  await callAsStaff(`/threads/${id}/resume`, { answer: true });
  await see(/^Paid 120$/);
  await page.goto(address);
  await see(/^Paid 120$/);

  const output = [first, second, third].map((server) => server.output).join("\n");
  expect(output.match(/Paying 120/g)).toHaveLength(1);
  // Only the task that was running at the first kill may have run twice.
  expect(output.match(/Checked item/g)!.length).toBeLessThanOrEqual(lines.length + 1);
});

async function createInvoiceProject(): Promise<string> {
  const markdown = readFileSync(join(root, recipe), "utf8");
  const blockOf = (language: string) => new RegExp(`\`\`\`${language}\\n(.*?)\`\`\``, "s").exec(markdown)![1]!;
  const folder = createProject({
    "package.json": '{ "type": "module" }',
    "server.ts": snippetsOf(recipe).find(({ flags }) => flags.includes("file=server.ts"))!.code,
    "page.js": blockOf("js"),
    "public/index.html": blockOf("html"),
    "invoice.csv": lines.join("\n"),
  });
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(root, join(folder, "node_modules/agentmatic"));
  for (const name of ["zod", "hono", "@hono"])
    symlinkSync(join(root, "node_modules", name), join(folder, "node_modules", name));
  await build({
    input: join(folder, "page.js"),
    platform: "browser",
    output: { file: join(folder, "public/page.js") },
  });
  return folder;
}
