/** Error handlers, idempotency keys and retries when a second process resumes a crashed run. */
import { describe, expect, it } from "vitest";
import { Command, MemorySaver, type Ports, type Saver, Send, START, StateGraph } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { crashAfterWrite, fastClockPorts } from "../../../support/faults/crash-after-write.ts";
import { until } from "../../../support/wait.ts";
import { listChannel } from "../helpers.ts";

const config = { threadId: "t", runId: "r" };

/** Records node executions, and side effects deduplicated by idempotency key. */
class Recorder {
  readonly ran: string[] = [];
  readonly effects: Map<string, string> = new Map();

  count(what: string): number {
    return this.ran.filter((entry) => entry === what).length;
  }
}

/** Makes a reservation, fails to pay, and releases the reservation. */
function saga(saver: Saver, ports: Ports, { ran, effects }: Recorder) {
  return new StateGraph({ log: listChannel() })
    .addNode("reserve", () => {
      ran.push("reserve");
      return { log: ["reserved"] };
    })
    .addNode(
      "pay",
      async () => {
        ran.push("pay");
        throw new Error("no funds");
      },
      {
        retryPolicy: { initialInterval: 0, maxAttempts: 2 },
        errorHandler: (_state, { attempts }, ctx) => {
          ran.push("handler");
          return new Command({ update: { log: [`failed ${attempts} times`] }, goto: new Send("release", ctx.runId) });
        },
        ends: ["release"],
      },
    )
    .addNode("release", async (_state, ctx) => {
      ran.push("release");
      effects.set(ctx.idempotencyKey, "released");
      return { log: ["released"] };
    })
    .addEdge(START, "reserve")
    .addEdge("reserve", "pay")
    .compile({ name: "saga", checkpointer: saver, ports });
}

describe("saga", () => {
  it("makes two attempts, then runs the handler and the compensation once", async () => {
    const recorder = new Recorder();
    const { log } = await saga(new MemorySaver(), fastClockPorts(), recorder).invoke({}, config);
    expect(log).toEqual(["reserved", "failed 2 times", "released"]);
    expect(recorder.ran).toEqual(["reserve", "pay", "pay", "handler", "release"]);
  });

  it.each([
    ["the failure was stored", "putWrites", 1, { pay: 2, handler: 1, release: 1 }],
    ["the handler's result was committed", "commit", 3, { pay: 2, handler: 1, release: 1 }],
    ["the compensation was committed", "commit", 4, { pay: 2, handler: 1, release: 1 }],
    ["the reservation was committed", "commit", 2, { pay: 2, handler: 1, release: 1 }],
  ] as const)("repeats nothing if the process crashes after %s", async (_when, kind, nth, counts) => {
    const store = new MemoryStore();
    const recorder = new Recorder();
    const first = crashAfterWrite(store, kind, nth);
    void saga(first.saver, first.ports, recorder).invoke({}, config);
    await until(first.isDead, { what: "the first process to crash" });
    const { log } = await saga(new MemorySaver({ store }), fastClockPorts(), recorder).invoke({}, config);
    expect(log).toEqual(["reserved", "failed 2 times", "released"]);
    for (const [what, times] of Object.entries(counts)) expect([what, recorder.count(what)]).toEqual([what, times]);
    expect(recorder.count("reserve")).toBe(1);
    expect(recorder.effects.size).toBe(1);
  });
});

it("after a crash, reruns only the unfinished task, with the same idempotency key", async () => {
  const store = new MemoryStore();
  const keys: Record<string, Set<string>> = { quick: new Set(), slow: new Set() };
  const ran: string[] = [];
  const buildGraph = (process: string, saver: Saver, ports: Ports) =>
    new StateGraph({ log: listChannel() })
      .addNode("quick", async (_state, ctx) => {
        ran.push(`quick ${process}`);
        keys.quick!.add(ctx.idempotencyKey);
        return { log: ["quick"] };
      })
      .addNode("slow", async (_state, ctx) => {
        ran.push(`slow ${process}, attempt ${ctx.attempt}`);
        keys.slow!.add(ctx.idempotencyKey);
        if (process === "first") await new Promise(() => undefined);
        return { log: ["slow"] };
      })
      .addEdge(START, "quick")
      .addEdge(START, "slow")
      .compile({ name: "keys", checkpointer: saver, ports });
  const first = crashAfterWrite(store, "putWrites", 1);
  void buildGraph("first", first.saver, first.ports).invoke({}, config);
  await until(first.isDead, { what: "the process to crash after storing the finished task" });
  const { log } = await buildGraph("second", new MemorySaver({ store }), fastClockPorts()).invoke({}, config);
  expect(log).toEqual(["quick", "slow"]);
  expect(ran).toEqual(["quick first", "slow first, attempt 1", "slow second, attempt 2"]);
  expect([keys.quick!.size, keys.slow!.size]).toEqual([1, 1]);
  expect(keys.quick).not.toEqual(keys.slow);
});
