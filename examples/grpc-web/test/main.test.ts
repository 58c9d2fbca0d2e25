import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { environment } from "../../../scripts/command.ts";
import { openBrowser } from "../../../test/support/browser.ts";
import { start } from "../../../test/support/process.ts";
import { requirePackages } from "../../../test/support/tools.ts";

const folder = join(import.meta.dirname, "..");
const viewport = { width: 680, height: 320 };
const timeoutMs = 90_000;

it("a browser submits, follows and signals a run, through a lost stream and a killed worker", {
  timeout: 300_000,
}, async () => {
  requirePackages("examples/grpc-web");
  const example = await start(process.execPath, [join(folder, "main.ts")], { env: environment() });
  onTestFinished(async () => void (await example.stop(30_000)));
  const url = (await example.line(/^Open (\S+)/, { timeoutMs }))[1]!;
  const browser = await openBrowser();
  onTestFinished(() => browser.close());
  const page = await browser.newPage({ viewport });
  const calls: string[] = [];
  page.on("request", (request) => calls.push(...(/(?<=RunService\/)\w+/.exec(request.url()) ?? [])));

  await page.goto(url);
  await page.click("#order button");
  await page.waitForSelector("#steps li", { timeout: timeoutMs });
  const [reserved, runtime] = /^Reserved a teapot on (Deno|Bun)$/.exec(await page.innerText("#steps"))!;

  // Neither a visitor without a session nor another customer can follow the run.
  const stranger = await browser.newPage({ viewport });
  await stranger.goto(page.url());
  await stranger.waitForSelector("#end:has-text('[unauthenticated]')");
  await stranger.evaluate("fetch('/sign-in', { method: 'POST' }).then(() => {})");
  await stranger.reload();
  await stranger.waitForSelector("#end:has-text('[not_found]')");

  await page.reload();
  await page.waitForSelector("#steps li");
  // This breaks the open stream, as the Stop button does.
  await page.evaluate("window.stop()");
  const [, pid] = new RegExp(`The ${runtime} worker is process (\\d+)`, "i").exec(example.output)!;
  process.kill(Number(pid), "SIGKILL");
  await page.fill("#address input", "Porto");
  await page.click("#address button");
  await page.waitForSelector("#end:not(:empty)", { timeout: timeoutMs });

  const shipped = `Shipped a teapot to Porto on ${runtime === "Deno" ? "Bun" : "Deno"}`;
  expect([await page.innerText("#steps"), await page.innerText("#end")]).toEqual([`${reserved}\n${shipped}`, "Done."]);
  expect(calls.sort()).toEqual(["Join", "Join", "Join", "Signal", "Submit"]);
  expect(await example.stop(30_000)).toMatchObject({ code: 0 });
});

it("the manual shows the example's files", () => {
  const markdown = readFileSync(join(folder, "../../docs/backend/grpc-web.md"), "utf8");
  const shown = [...markdown.matchAll(/^```ts [^\n]*file=(\S+)\n(.*?)^```/gms)];
  expect(shown.map(([, name]) => name)).toEqual(["agentmatic.config.ts", "routes.ts", "client.ts"]);
  for (const [, name, code] of shown) expect(code).toBe(readFileSync(join(folder, name!), "utf8"));
});
