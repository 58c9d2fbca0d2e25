/** Interrupts outlive the process that raised them. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, it } from "vitest";
import { run } from "../../../support/process.ts";

const child = join(import.meta.dirname, "../approval-child.ts");
let folder = "";

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-human-"));
});
afterAll(() => rm(folder, { recursive: true, force: true }));

async function runChild(path: string, command: object = {}) {
  const args = ["--disable-warning=ExperimentalWarning", child, path, JSON.stringify(command)];
  const { code, output } = await run(process.execPath, args, { timeoutMs: 30_000 });
  expect(code, output).toBe(0);
  const lines = output.trim().split("\n");
  const result = JSON.parse(lines.pop()!.replace(/^result /, "")) as {
    log: string[];
    __interrupt__?: { id: string; value: string }[];
  };
  return { lines, result };
}

it("resumes a node's and a subgraph's interrupts from other processes", {
  timeout: 100_000,
}, async () => {
  const path = join(folder, "approval.db");
  const first = await runChild(path);
  expect(first.lines.sort()).toEqual(["read left", "right, attempt 1"]);
  expect(first.result.log).toEqual([]);
  const pending = first.result.__interrupt__ ?? [];
  expect(pending.map(({ value }) => value).sort()).toEqual(["go right?", "publish left?"]);
  const idOf = (question: string) => pending.find(({ value }) => value === question)!.id;

  const second = await runChild(path, { resume: { [idOf("publish left?")]: "yes" } });
  expect(second.result.__interrupt__).toEqual([{ id: idOf("go right?"), value: "go right?" }]);
  // The subgraph must not repeat the step before its interrupt.
  expect(second.lines).not.toContain("read left");

  const third = await runChild(path, { resume: { [idOf("go right?")]: "no" } });
  expect(third.result).toEqual({ log: ["left yes", "right no", "after 2"] });
  expect(third.lines).toEqual(["right, attempt 1"]);
});
