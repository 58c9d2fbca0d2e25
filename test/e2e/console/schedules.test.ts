/** The console's page for schedules, in Chromium, against an app in this process. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { z } from "zod";
import { createApp } from "../../../adapters/app/mod.ts";
import { workflow } from "../../../src/mod.ts";
import type { ConsolePage } from "./console-page.ts";
import { serveConsole, tokens } from "./served-console.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });

const leapDay = "0 3 29 2 *";
const input = z.object({ shop: z.string(), tables: z.array(z.string()).optional() });
const nightly = { shop: "berlin", tables: ["orders", "customers", "invoices", "payments", "refunds"] };
const schedule = { cron: leapDay, timeZone: "Europe/Berlin", overlap: "skip", input: nightly } as const;
const sync = workflow({ name: "sync", input, schedule }, (_input, ctx) => ctx.waitForSignal("done"));
const app = createApp({ graphs: { sync }, store: "memory:" });
const stack = new AsyncDisposableStack();
let operator: ConsolePage;
let reader: ConsolePage;

beforeAll(async () => {
  const open = await serveConsole(app, stack);
  [operator, reader] = [await open("schedules", tokens.operator), await open("schedules", tokens.reader)];
});
afterAll(() => stack.disposeAsync());
afterEach(() => expect([...operator.errors, ...reader.errors]).toEqual([]));

it("shows a declared schedule's input and time zone, and no actions to a reader", async () => {
  for (const text of ["Declared in code", "Europe/Berlin, no overlap"]) await reader.see(text, "tr");
  await reader.page.click("tr summary");
  await reader.see("refunds", ".json");
  expect(await reader.count("main button")).toBe(0);
  await reader.audit("schedules-reader");
});

it("runs a schedule now, and explains why it refuses an overlapping run", async () => {
  await operator.press("Run now");
  expect(await operator.count("main button.danger")).toBe(0);
  await operator.audit("schedules-run-now");
  await operator.press("Start run");
  await operator.page.waitForSelector("h1:not(:has-text('Schedules'))");
  const { runs } = await app.runs.list();
  expect(runs).toHaveLength(1);
  expect(await operator.page.evaluate("decodeURIComponent(location.hash)")).toContain(runs[0]!.runId);
  await operator.open("schedules");
  await operator.press("Run now", "Start run");
  await operator.see("its previous run is unfinished", "dialog");
  await operator.press("Back");
});

it("refuses an input that fails the workflow's schema, names the field and keeps the form", async () => {
  await operator.press("New schedule");
  await operator.fill({ scheduleId: "paris", cron: leapDay, timeZone: "Europe/Paris", input: '{ "shop": 7 }' });
  await operator.press("Create");
  await operator.see("input.shop: Invalid input: expected string", "[role=alert]");
  expect(await app.runs.schedules()).toHaveLength(1);
  await operator.audit("schedules-refused");
  await operator.fill({ input: '{ "shop": "paris" }' });
  await operator.press("Create");
  await operator.see("Europe/Paris", "tr:has(button.danger):not(:has-text('Declared in code'))");
  expect((await app.runs.schedules())[0]).toMatchObject({ scheduleId: "paris", cron: leapDay });
  await operator.audit("schedules-list");
});
