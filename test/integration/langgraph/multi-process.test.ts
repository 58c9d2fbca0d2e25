// P24 with real processes: replicas of an application that run LangGraph.js over one store.
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { createDatabase } from "../../support/postgres.ts";
import { type Child, start } from "../../support/process.ts";

const script = join(import.meta.dirname, "replica-process.ts");
const children: Child[] = [];
let folder: string;

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-langgraph-"));
});

afterEach(async () => {
  for (const child of children.splice(0)) await child.kill();
  await rm(folder, { recursive: true, force: true });
});

const stores: readonly (readonly [name: string, url: () => Promise<string>])[] = [
  ["sqlite", async () => `sqlite:${join(folder, "shared.db")}`],
  ["postgres", createDatabase],
];

async function startReplica(url: string, ...args: string[]): Promise<Child> {
  const child = await start(process.execPath, [script, url, ...args]);
  children.push(child);
  await child.line(/^ready$/, { timeoutMs: 30_000 });
  return child;
}

/** Makes the replicas invoke the graph concurrently, and returns their outcomes. */
async function invoke(...replicas: Child[]): Promise<string[]> {
  const from = replicas.map(({ lineCount }) => lineCount);
  for (const child of replicas) child.signal("SIGUSR2");
  return await Promise.all(replicas.map((child, index) => waitForOutcome(child, from[index]!)));
}

async function waitForOutcome(child: Child, from: number): Promise<string> {
  const [, text = ""] = await child.line(/^((?:done|failed).*)$/, { from, timeoutMs: 30_000 });
  return text;
}

/** Matches any number of partial invocations by x or y, followed by a complete one. */
const validLogPattern = /^((x( xa( xb( xc)?)?)?|y( ya( yb( yc)?)?)?) )*(x xa xb xc|y ya yb yc)$/;

describe.each(stores)("two processes with LangGraph.js over %s", (_name, url) => {
  it("P24 concurrent invocations succeed or are fenced out, and later ones continue the thread", async () => {
    const store = await url();
    const [x, y] = await Promise.all([startReplica(store, "x"), startReplica(store, "y")]);
    let log: string[] = [];
    for (let round = 0; round < 10; round++) {
      const outcomes = await invoke(x, y);
      // Both may succeed one after the other, or one may take over from the other midway.
      const logs = outcomes.filter((text) => text.startsWith("done")).map((text) => text.split(" ").slice(1));
      expect(logs.length).toBeGreaterThan(0);
      for (const text of outcomes) expect(text).toMatch(/^(done |failed FencedOut$)/);
      const before = log;
      log = logs.sort((a, b) => a.length - b.length).at(-1)!;
      expect(log.slice(0, before.length)).toEqual(before);
      expect(log.slice(before.length).join(" ")).toMatch(validLogPattern);
      const [later] = await invoke(round % 2 ? x : y);
      expect(later).toMatch(/^done /);
      expect(later!.split(" ").slice(1, log.length + 1)).toEqual(log);
      log = later!.split(" ").slice(1);
    }
  });

  it("P24 fences out a paused process and takes over from a killed one", async () => {
    const store = await url();
    const [old, newer] = await Promise.all([startReplica(store, "old", "hold"), startReplica(store, "new")]);
    old.signal("SIGUSR2");
    await old.line(/^in b$/);
    old.signal("SIGSTOP");
    const after = "done old olda new newa newb newc";
    expect(await invoke(newer)).toEqual([after]);
    old.signal("SIGCONT");
    const from = old.lineCount;
    old.signal("SIGUSR2");
    expect(await waitForOutcome(old, from)).toBe("failed FencedOut");
    const killed = await startReplica(store, "killed", "hold");
    killed.signal("SIGUSR2");
    await killed.line(/^in b$/);
    await killed.kill();
    expect(await invoke(newer)).toEqual([`${after} killed killeda new newa newb newc`]);
  });
});
