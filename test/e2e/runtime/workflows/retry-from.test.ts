import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { expect, onTestFinished, test } from "vitest";
import { start } from "../../../support/process.ts";
import { until } from "../../../support/wait.ts";

test("a retry from a task that is killed halfway is not applied again", async () => {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-retry-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const runUntil = async (stage: string, text: string) => {
    const args = [join(import.meta.dirname, "retry-from-child.ts"), `sqlite:${join(folder, "runs.db")}`, stage];
    const child = await start(process.execPath, args);
    await until(() => child.output.includes(text), { what: text, timeoutMs: 60_000 });
    await child.kill();
    return [...child.output.matchAll(/^task (\w+) (.+)$/gm)].map(([, name, key]) => ({ name, key }));
  };
  const before = await runUntil("crash", "hanging");
  expect(before.map(({ name }) => name)).toEqual(["charge", "extract", "notify", "extract", "notify"]);
  expect(new Set(before.map(({ key }) => key)).size).toBe(5);
  expect(await runUntil("recover", "task notify")).toEqual([before.at(-1)]);
}, 120_000);
