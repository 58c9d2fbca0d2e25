import { join } from "node:path";
import { expect, it } from "vitest";
import { openBrowser } from "../../../test/support/browser.ts";
import { run } from "../../../test/support/process.ts";
import { RestProxy } from "../../../test/support/redis/redis-rest.ts";
import { startRedis } from "../../../test/support/redis.ts";
import { bundleHandler, startWorkerd } from "../../../test/support/runtimes/workerd.ts";
import { serveSite } from "../site.ts";

const folder = join(import.meta.dirname, "..");

it.concurrent("completes every step and the approval after a process is killed", async () => {
  const args = ["--disable-warning=ExperimentalWarning", join(folder, "main.ts")];
  const { code, output } = await run(process.execPath, args, { timeoutMs: 100_000 });
  expect(output.trimEnd().split("\n").at(-1), output).toBe('RESULT {"steps":["weather","route"],"booked":true}');
  expect(code).toBe(0);
});

it.concurrent("a cross-origin browser page starts, streams and resumes a run", async () => {
  await using redis = await startRedis();
  await using store = await RestProxy.start(redis.url);
  const token = crypto.randomUUID();
  const env = { UPSTASH_REDIS_REST_URL: store.url, UPSTASH_REDIS_REST_TOKEN: store.token, TRIPS_TOKEN: token };
  await using worker = await startWorkerd(await bundleHandler(join(folder, "worker.ts")), env);
  await using site = await serveSite(worker.url, token);
  const browser = await openBrowser();
  try {
    const page = await browser.newPage({ viewport: { width: 680, height: 320 } });
    const browserLog: string[] = [];
    page.on("pageerror", ({ message }) => browserLog.push(message));
    page.on("console", (message) => browserLog.push(message.text()));
    await page.goto(site.url);
    await page.fill("input", "Porto");
    await page.click("form button");
    // The text appears while the node is still running.
    await page.waitForSelector("li:not(.done)");
    await page.waitForSelector("#question:not([hidden])");
    expect(await page.innerText("#steps")).toMatch(
      /^It will be mild in Porto, .* Sunday\.\s+The night train .* change\.$/,
    );
    expect(await page.innerText("#question span")).toBe("Book a sleeper to Porto for 129 €?");
    // Set `AGENTMATIC_TEST_PICTURE=docs/pictures/edge.png` to regenerate the guide's screenshot.
    const path = process.env.AGENTMATIC_TEST_PICTURE;
    if (path) await page.screenshot({ path });
    await page.click("#question button[value=yes]");
    await page.waitForSelector("#end:not(:empty)");
    expect(await page.innerText("#end")).toBe("Booked.");
    expect(browserLog).toEqual([]);
  } finally {
    await browser.close();
  }
});
