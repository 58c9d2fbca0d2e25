/** Node, Deno and Bun each bundle their own SQLite. They must return the same results and be able to share a file. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { afterEach, beforeEach, expect, test } from "vitest";
import { lockHolders, SqliteSaver, stuckHolders } from "../../../../adapters/sqlite/mod.ts";
import { type Child, start } from "../../../support/process.ts";
import { type RuntimeName, runtimes } from "../../../support/runtimes.ts";
import { until } from "../../../support/wait.ts";

const program = fileURLToPath(new URL("child-process.ts", import.meta.url));
const names: RuntimeName[] = ["node", "deno", "bun"];

let folder: string;
let path: string;
let children: Child[];

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-sqlite-"));
  path = join(folder, "store.db");
  children = [];
});

afterEach(async () => {
  await Promise.all(children.map((child) => child.kill()));
  await rm(folder, { recursive: true, force: true });
});

async function startChild(runtime: RuntimeName, mode: string, name: string, ...args: string[]): Promise<Child> {
  const { cmd, args: all } = runtimes()
    .find((candidate) => candidate.name === runtime)!
    .command([program, mode, path, name, ...args]);
  const started = await start(cmd, all);
  children.push(started);
  return started;
}

test("claims, writes, commits and reads give identical results on all runtimes", async () => {
  const results: string[] = [];
  for (const runtime of names) {
    const writer = await startChild(runtime, "check", "thread");
    expect((await writer.exited).code, writer.output).toBe(0);
    results.push(/^read (.*)$/m.exec(writer.output)?.[1] ?? writer.output);
    expect(writer.output.split("\n").filter((line) => line !== "" && !line.startsWith("read "))).toEqual([]);
    await rm(path);
  }
  const [first, ...others] = results;
  expect(JSON.parse(first!)).toMatchObject({
    results: ["ok", "ok", "FencedOut", "ok", "ok", "ok"],
    base: null,
    epoch: 1,
    read: {
      writes: [
        { taskId: "\uFFFD", data: { 0: 0, 1: 255 } },
        { taskId: "\u{1F600}", data: {} },
      ],
    },
  });
  expect(others).toEqual([first, first]);
});

test.runIf(process.platform === "linux")(
  "P20: all runtimes share a file, and a frozen lock holder is detected on each",
  async () => {
    const acks = (writer: Child) => writer.output.match(/^ack /gm)?.length ?? 0;
    const writers = await Promise.all(names.map((name) => startChild(name, "write", `w-${name}`)));
    for (const name of names) {
      const frozen = await startChild(name, "write", `frozen-${name}`, "pause-at", "5");
      await frozen.line(/inside frozen-\w+-5$/);
      frozen.signal("SIGSTOP");
      expect(await lockHolders(path)).toEqual([frozen.pid]);
      expect(await stuckHolders(path, [frozen.pid], { forMs: 200 })).toEqual([frozen.pid]);
      await frozen.kill();
      const before = writers.map(acks);
      await until(() => writers.every((writer, index) => acks(writer) > before[index]!), {
        what: "all writers to resume",
      });
      expect(acks(frozen)).toBe(4);
    }
    await Promise.all(writers.map((writer) => writer.kill()));
    const store = new SqliteSaver({ path });
    for (const [index, name] of names.entries()) {
      const seq = (await store.head(`w-${name}`))!.seq;
      expect(seq - acks(writers[index]!)).toBeLessThanOrEqual(1);
      expect((await store.head(`frozen-${name}`))?.seq).toBe(4);
    }
    await store.close();
  },
  60_000,
);
