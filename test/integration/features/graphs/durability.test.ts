/** Kills a real process with SIGKILL in each durability mode, and checks what a second process has to repeat. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import type { Saver } from "../../../../src/mod.ts";
import { decodeBody } from "../../../../src/storage/checkpoint/format/checkpoint-body.ts";
import { decodeChannelValues } from "../../../../src/storage/checkpoint/format/decode-channel-values.ts";
import { bundled } from "../../../support/bundle.ts";
import { run, start } from "../../../support/process.ts";
import { sampled } from "../../../support/seed.ts";
import type { ChildOptions } from "../durability-child.ts";

const file = bundled("test/integration/features/durability-child.ts");
/** The number of supersteps by which `async` durability may run ahead of the store. */
const maxAsyncLag = 16;
let folder = "";
let files = 0;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-durability-"));
});
afterAll(() => rm(folder, { recursive: true, force: true }));

const argsOf = (path: string, options: ChildOptions) => [
  "--disable-warning=ExperimentalWarning",
  file,
  path,
  JSON.stringify(options),
];

/** Parses the node starts and their idempotency keys from a child's output. */
function parseStarts(output: string): { readonly node: string; readonly key: string }[] {
  return output
    .split("\n")
    .filter((line) => line.startsWith("start "))
    .map((line) => ({ node: line.split(" ")[1]!, key: line.split(" ")[2]! }));
}

interface Recovery {
  readonly saver: Saver;
  readonly first: ReturnType<typeof parseStarts>;
  readonly second: ReturnType<typeof parseStarts>;
  /** The states of the thread's checkpoints as the killed process left them, oldest first. */
  readonly storedAtKill: readonly Readonly<Record<string, unknown>>[];
  readonly result: unknown;
}

/** Kills a child once it blocks in `stopIn`, reads the store, and finishes the run in a second child. */
async function killAndRecover(options: ChildOptions): Promise<Recovery> {
  const path = join(folder, `${files++}.db`);
  await using child = await start(process.execPath, argsOf(path, options));
  await child.line(new RegExp(`^in ${options.stopIn}$`), { timeoutMs: 20_000 });
  expect(await child.kill()).toEqual({ code: null, signal: "SIGKILL" });
  const saver = new SqliteSaver({ path });
  await saver.setup();
  const storedAtKill = await statesOf(saver);
  expect((await saver.getRun("r"))?.state.status).toBe("running");
  const { stopIn: _stopIn, ...rest } = options;
  const { output, code } = await run(process.execPath, argsOf(path, rest), { timeoutMs: 20_000 });
  expect(code, output).toBe(0);
  const result: unknown = JSON.parse(/^result (.*)$/m.exec(output)?.[1] ?? "null");
  expect((await saver.getRun("r"))?.state).toMatchObject({ status: "succeeded", attempt: 2 });
  return { saver, storedAtKill, first: parseStarts(child.output), second: parseStarts(output), result };
}

async function statesOf(saver: Saver, ns = ""): Promise<Record<string, unknown>[]> {
  const stored = await saver.list({ threadId: "t", ns, limit: 1_000 });
  return stored.map(({ checkpoint }) => decodeChannelValues(checkpoint)).reverse();
}

const steps = (from: number, to: number) =>
  Array.from({ length: Math.max(0, to - from + 1) }, (_, index) => `step-${from + index}`);
const nodes = (starts: Recovery["first"]) => starts.map(({ node }) => node);
const counts = (states: Recovery["storedAtKill"]) => states.map(({ n }) => n ?? 0);

describe("sync", () => {
  test.each(sampled([1, 7, 40], 1, 2))(
    "killed in step %i: every finished step survives and none runs again",
    async (k) => {
      const { saver, storedAtKill, first, second, result } = await killAndRecover({
        graph: "count",
        durability: "sync",
        stopIn: `step-${k}`,
      });
      expect(counts(storedAtKill)).toEqual(Array.from({ length: k }, (_, n) => n));
      expect(nodes(first)).toEqual(steps(1, k));
      expect(nodes(second)).toEqual(steps(k, 40));
      expect(second[0]!.key).toBe(first.at(-1)!.key);
      expect(result).toEqual({ n: 40 });
      expect(counts(await statesOf(saver))).toEqual(Array.from({ length: 41 }, (_, n) => n));
      await saver.close();
    },
  );

  test("does not repeat a parallel task that finished before the kill", async () => {
    const { saver, first, second, result } = await killAndRecover({
      graph: "wide",
      durability: "sync",
      stopIn: "slow",
    });
    expect(nodes(first)).toEqual(["quick", "slow"]);
    expect(nodes(second)).toEqual(["slow", "join"]);
    expect(second[0]!.key).toBe(first[1]!.key);
    expect(result).toEqual({ log: ["quick", "slow", "join"] });
    await saver.close();
  });

  test("does not repeat the finished steps of a subgraph", async () => {
    const { saver, second, result } = await killAndRecover({ graph: "nested", durability: "sync", stopIn: "two" });
    expect(nodes(second)).toEqual(["two"]);
    expect(result).toEqual({ log: ["before", "one", "two"] });
    await saver.close();
  });
});

describe("async", () => {
  test.each(sampled([3, 30], 1, 1))(
    "killed in step %i: keeps a gapless prefix of the steps, with bounded lag",
    async (k) => {
      const { saver, storedAtKill, first, second, result } = await killAndRecover({
        graph: "count",
        durability: "async",
        stopIn: `step-${k}`,
      });
      expect(counts(storedAtKill)).toEqual(storedAtKill.map((_, n) => n));
      expect(storedAtKill.length).toBeLessThanOrEqual(k);
      expect(storedAtKill.length).toBeGreaterThanOrEqual(k - maxAsyncLag);
      expect(nodes(first)).toEqual(steps(1, k));
      const firstRepeated = Math.max(1, storedAtKill.length);
      expect(nodes(second)).toEqual(steps(firstRepeated, 40));
      // Repeated steps must keep their idempotency keys.
      const keys = new Map(first.map(({ node, key }) => [node, key]));
      for (const { node, key } of second)
        if (storedAtKill.length > 0 && keys.has(node)) expect(key).toBe(keys.get(node));
      expect(result).toEqual({ n: 40 });
      expect(counts(await statesOf(saver))).toEqual(Array.from({ length: 41 }, (_, n) => n));
      await saver.close();
    },
  );

  test("does not repeat a task whose result was stored", async () => {
    const { saver, second, result } = await killAndRecover({ graph: "wide", durability: "async", stopIn: "slow" });
    expect(nodes(second)).toEqual(["slow", "join"]);
    expect(result).toEqual({ log: ["quick", "slow", "join"] });
    await saver.close();
  });
});

describe("exit", () => {
  test("stores no checkpoint before a kill, and restarts from the input", async () => {
    const { saver, storedAtKill, first, second, result } = await killAndRecover({
      graph: "count",
      durability: "exit",
      stopIn: "step-30",
    });
    expect(storedAtKill).toEqual([]);
    expect(nodes(first)).toEqual(steps(1, 30));
    expect(nodes(second)).toEqual(steps(1, 40));
    expect(second.map(({ key }) => key).slice(0, 30)).toEqual(first.map(({ key }) => key));
    expect(result).toEqual({ n: 40 });
    expect(counts(await statesOf(saver))).toEqual([40]);
    await saver.close();
  });

  test("restarts parallel tasks and subgraphs", async () => {
    const wide = await killAndRecover({ graph: "wide", durability: "exit", stopIn: "join" });
    expect(nodes(wide.second).sort()).toEqual(["join", "quick", "slow"]);
    const nested = await killAndRecover({ graph: "nested", durability: "exit", stopIn: "two" });
    expect(nodes(nested.second)).toEqual(["before", "one", "two"]);
    expect(nested.result).toEqual({ log: ["before", "one", "two"] });
    for (const { saver } of [wide, nested]) await saver.close();
  });

  test.each([
    ["waits", { interruptBefore: ["step"] }, /^result/m, [0], "interrupted"],
    ["fails", { failIn: "step-5" }, /^error .*step-5 fails/m, [4], "failed"],
  ] as const)("stores the current state of a run that %s", async (_what, more, line, expected, status) => {
    const path = join(folder, `${files++}.db`);
    const options: ChildOptions = { graph: "count", durability: "exit", ...more };
    const { output } = await run(process.execPath, argsOf(path, options), { timeoutMs: 20_000 });
    expect(output).toMatch(line);
    const saver = new SqliteSaver({ path });
    await saver.setup();
    expect(counts(await statesOf(saver))).toEqual(expected);
    expect((await saver.getRun("r"))?.state.status).toBe(status);
    const stored = (await saver.get("t", ""))!;
    expect(decodeBody(stored.checkpoint).next).toEqual(["step"]);
    await saver.close();
  });
});
