/** Tests the default clock, timers and ID generator. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Annotation, START, StateGraph } from "../../src/mod.ts";
import { systemPorts } from "../../src/ports.ts";

const dayMs = 86_400_000;

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test.each([1, 24, 60])("a timer of %i days fires on time and can be cancelled until then", (days) => {
  const fired: string[] = [];
  systemPorts.timers.after(days * dayMs, () => fired.push("kept"));
  const cancel = systemPorts.timers.after(days * dayMs, () => fired.push("cancelled"));
  vi.advanceTimersByTime(days * dayMs - 1);
  expect(fired).toEqual([]);
  cancel();
  vi.advanceTimersByTime(1);
  expect(fired).toEqual(["kept"]);
});

test("a 30-day run timeout does not fire immediately", async () => {
  vi.useRealTimers();
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("wait", async () => {
      // An overflowing setTimeout fires after 1 ms, so the node must take longer than that.
      await new Promise((resolve) => systemPorts.timers.after(20, () => resolve(undefined)));
      return { n: 1 };
    })
    .addEdge(START, "wait")
    .compile();
  expect(await graph.invoke({}, { timeout: 30 * dayMs })).toEqual({ n: 1 });
});

test("callers that yield in the same event-loop turn resume together, even under fake timers", async () => {
  const { turn } = systemPorts.timers;
  const events: string[] = [];
  const [first, second] = [turn!(), turn!()];
  const both = [first, second].map((promise, index) => promise.then(() => void events.push(`${index} resumed`)));
  events.push("asked");
  await Promise.all(both);
  expect([first === second, events]).toEqual([true, ["asked", "0 resumed", "1 resumed"]]);
  expect(turn!()).not.toBe(first);
});

test("many yielding callers all resume, in several batches", async () => {
  await systemPorts.timers.turn!();
  const all = Array.from({ length: 300 }, () => systemPorts.timers.turn!());
  const batches = new Set(all).size;
  expect(batches).toBeGreaterThan(1);
  expect(batches).toBeLessThan(all.length);
  await Promise.all(all);
});

test("ids.near returns unique IDs that share a prefix for a while", () => {
  const ids = Array.from({ length: 5_000 }, () => systemPorts.ids.near!());
  for (const id of ids) expect(id).toMatch(/^[\w-]{22}$/);
  expect(new Set(ids.map((id) => id.slice(3))).size).toBe(ids.length);
  const prefixes = new Set(ids.map((id) => id.slice(0, 3))).size;
  expect(prefixes).toBeGreaterThan(1);
  expect(prefixes).toBeLessThanOrEqual(6);
});
