/** Node policies, cancellation and draining, tested through a graph on a virtual clock. */
import { describe, expect, it } from "vitest";
import {
  type AgentmaticError,
  Annotation,
  Command,
  defaultBreakers,
  InMemoryCache,
  type NodeContext,
  type NodeErrorInfo,
  type NodeOptions,
  type Ports,
  RunControl,
  Send,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { settle, virtualPorts, watched } from "../../../unit/engine/policy/async-helpers.ts";
import { checkpointerModes, listChannel, thread } from "../helpers.ts";

/** Returns ports whose clock moves only in `advance`. */
function virtualTime(random?: () => number) {
  const { clock, ports, lines } = virtualPorts(random);
  return { clock, lines, ports: { ...systemPorts, ...ports } satisfies Ports };
}

/** Builds a graph `g` whose only node is `work`. */
function singleNodeGraph(
  run: (state: { n: number; log: string[] }, ctx: NodeContext) => unknown,
  options: NodeOptions,
  compileOptions: object,
) {
  return new StateGraph({ n: Annotation<number>(), log: listChannel() })
    .addNode("work", run as () => undefined, options as object)
    .addEdge(START, "work")
    .compile({ name: "g", ...compileOptions });
}

const alwaysFail = () => {
  throw new Error("down");
};

let services = 0;
/** Circuit breakers on a real clock are process-wide, so each test uses a new service name. */
const nextServiceName = () => `robustness-${++services}`;

describe.each(checkpointerModes)("$mode", ({ compileOptions }) => {
  describe("retryPolicy", () => {
    it("backs off exponentially with jitter up to maxInterval, and fails with the last error", async () => {
      const { clock, ports, lines } = virtualTime(() => 0);
      const attemptTimesMs: number[] = [];
      const graph = singleNodeGraph(
        (_state, ctx) => {
          attemptTimesMs.push(clock.monotonicMs() - 1_000);
          throw new Error(`try ${ctx.retryAttempt}`);
        },
        { retryPolicy: { initialInterval: 100, backoffFactor: 3, maxInterval: 600, maxAttempts: 5 } },
        { ports, ...compileOptions() },
      );
      const end = watched(graph.invoke({}, thread));
      await clock.advance(10_000);
      // Jitter scales each delay by 0.5 to 1, so these are half of 100, 300, 600 and 600 ms.
      expect(attemptTimesMs).toEqual([0, 50, 200, 500, 800]);
      expect(end.reason).toMatchObject({ code: "NodeFailed", message: mentioning("g", "work", "try 5") });
      expect(lines.filter(({ level }) => level === "warn")).toHaveLength(4);
    });

    it("retryOn selects errors by class, code or predicate", async () => {
      class RateLimited extends Error {}
      let calls = 0;
      const make = (error: Error, retryOn: readonly (typeof RateLimited | string)[] | ((error: unknown) => boolean)) =>
        singleNodeGraph(
          () => {
            calls++;
            throw error;
          },
          { retryPolicy: { retryOn, initialInterval: 0, maxAttempts: 3 } },
          compileOptions(),
        );
      const callsOf = async (...args: Parameters<typeof make>) => {
        calls = 0;
        await expect(make(...args).invoke({}, thread)).rejects.toMatchObject({ code: "NodeFailed" });
        return calls;
      };
      expect(await callsOf(new RateLimited("slow down"), [RateLimited])).toBe(3);
      expect(await callsOf(new Error("other"), [RateLimited])).toBe(1);
      expect(await callsOf(Object.assign(new Error("gone"), { code: "ECONNRESET" }), ["ECONNRESET"])).toBe(3);
      expect(await callsOf(new Error("yes"), (error) => (error as Error).message === "yes")).toBe(3);
      expect(await callsOf(new TypeError("a mistake"), () => false)).toBe(1);
    });

    it("gives each attempt unmodified state and the same idempotency key", async () => {
      const keys = new Set<string>();
      const seen: unknown[] = [];
      const graph = singleNodeGraph(
        (state, ctx) => {
          keys.add(ctx.idempotencyKey);
          seen.push(state.n);
          state.n++;
          if (ctx.retryAttempt < 3) throw new Error("once more");
          return { n: state.n };
        },
        { retryPolicy: { initialInterval: 0 } },
        compileOptions(),
      );
      expect(await graph.invoke({ n: 1 }, thread)).toMatchObject({ n: 2 });
      expect(seen).toEqual([1, 1, 1]);
      expect(keys.size).toBe(1);
    });
  });

  describe("timeout", () => {
    it("runTimeout aborts a hanging node and names the graph, node and limit", async () => {
      const { clock, ports } = virtualTime();
      let signal: AbortSignal | undefined;
      const graph = singleNodeGraph(
        async (_state, ctx) => {
          signal = ctx.signal;
          await new Promise(() => undefined);
        },
        { timeout: { runTimeout: 5_000 } },
        { ports, ...compileOptions() },
      );
      const end = watched(graph.invoke({}, thread));
      await clock.advance(4_999);
      expect([end.state, signal?.aborted]).toEqual(["pending", false]);
      await clock.advance(1);
      expect(end.reason).toMatchObject({
        code: "Timeout",
        message: mentioning("g", "work", 5_000),
      });
      expect(signal?.aborted).toBe(true);
    });

    it("idleTimeout is reset by heartbeats and stream events", async () => {
      const { clock, ports } = virtualTime();
      const graph = singleNodeGraph(
        async (_state, ctx) => {
          for (const reportActivity of [ctx.heartbeat, () => ctx.stream("word"), ctx.heartbeat]) {
            await new Promise<void>((resolve) => void clock.after(800, resolve));
            reportActivity();
          }
          await new Promise(() => undefined);
        },
        { timeout: { idleTimeout: 1_000 } },
        { ports, ...compileOptions() },
      );
      const end = watched(graph.invoke({}, thread));
      await clock.advance(3_399);
      expect(end.state).toBe("pending");
      await clock.advance(1);
      expect(end.reason).toMatchObject({ code: "Timeout", details: { kind: "idle", limitMs: 1_000 } });
    });

    it("a timed-out attempt cannot start a durable task, so only the retry runs it", async () => {
      const { clock, ports } = virtualTime();
      const effects: string[] = [];
      const pause = (ms: number) => new Promise<void>((resolve) => void clock.after(ms, resolve));
      const graph = singleNodeGraph(
        async (_state, ctx) => {
          if (ctx.retryAttempt === 1) await pause(1_150);
          await ctx.task("effect", async () => {
            effects.push(`try ${ctx.retryAttempt}`);
            await pause(100);
          });
          return { log: [`try ${ctx.retryAttempt}`] };
        },
        { timeout: 1_000, retryPolicy: { retryOn: ["Timeout"], initialInterval: 100, jitter: false } },
        { ports, ...compileOptions() },
      );
      const end = watched(graph.invoke({}, thread));
      await clock.advance(2_000);
      expect(end.value).toMatchObject({ log: ["try 2"] });
      expect(effects).toEqual(["try 2"]);
    });

    it("applies to each attempt separately and can be retried", async () => {
      const { clock, ports } = virtualTime();
      const graph = singleNodeGraph(
        async (_state, ctx) => {
          if (ctx.retryAttempt === 1) await new Promise(() => undefined);
          return { log: [`try ${ctx.retryAttempt}`] };
        },
        { timeout: 1_000, retryPolicy: { retryOn: ["Timeout"], initialInterval: 100, jitter: false } },
        { ports, ...compileOptions() },
      );
      const end = watched(graph.invoke({}, thread));
      await clock.advance(1_100);
      expect(end.value).toMatchObject({ log: ["try 2"] });
    });
  });

  describe("errorHandler", () => {
    it("runs once after the last attempt, receives the failure, and supplies the node's result", async () => {
      const failures: NodeErrorInfo[] = [];
      const graph = new StateGraph({ log: listChannel() })
        .addNode("book", alwaysFail, {
          retryPolicy: { initialInterval: 0, maxAttempts: 3 },
          errorHandler: (_state, failure) => {
            failures.push(failure);
            return new Command({ update: { log: [`undo after ${failure.attempts}`] }, goto: "refund" });
          },
          ends: ["refund"],
        })
        .addNode("next", () => ({ log: ["next"] }))
        .addNode("refund", () => ({ log: ["refund"] }))
        .addEdge(START, "book")
        .addEdge("book", "next")
        .compile({ name: "g", ...compileOptions() });
      // The failed node's static edges are skipped, because compensation takes a different path.
      expect((await graph.invoke({ log: ["in"] }, thread)).log).toEqual(["in", "undo after 3", "refund"]);
      expect(failures).toEqual([
        {
          node: "book",
          attempts: 3,
          input: { log: ["in"] },
          error: {
            code: "NodeFailed",
            message: mentioning("g", "book", "down"),
            details: expect.objectContaining({ node: "book" }),
          },
        },
      ]);
    });

    it("fails the run with the handler's error if it throws", async () => {
      const graph = singleNodeGraph(
        alwaysFail,
        {
          errorHandler: () => {
            throw new Error("handler failed");
          },
        },
        compileOptions(),
      );
      await expect(graph.invoke({}, thread)).rejects.toMatchObject({
        code: "NodeFailed",
        message: mentioning("g", "work", "handler failed"),
      });
    });
  });

  describe("cachePolicy", () => {
    it("caches results by input until the TTL expires", async () => {
      const { clock, ports } = virtualTime();
      let calls = 0;
      const graph = singleNodeGraph(
        ({ n }) => {
          calls++;
          return { log: [`${n}`] };
        },
        { input: ["n"], cachePolicy: { ttl: 60 } },
        { ports, cache: new InMemoryCache({ clock }), ...compileOptions() },
      );
      const ask = async (n: number, threadId: string) => (await graph.invoke({ n }, { threadId })).log;
      expect(await ask(1, "a")).toEqual(["1"]);
      expect(await ask(1, "b")).toEqual(["1"]);
      expect(await ask(2, "c")).toEqual(["2"]);
      expect(calls).toBe(2);
      await clock.advance(59_999);
      await ask(1, "d");
      expect(calls).toBe(2);
      await clock.advance(1);
      await ask(1, "e");
      expect(calls).toBe(3);
    });
  });

  describe("circuitBreaker", () => {
    it("opens, allows one probe, reopens for longer if it fails, and closes if it succeeds", async () => {
      const { clock, ports } = virtualTime();
      const name = nextServiceName();
      const states: string[] = [];
      const stop = clock.breakers.onChange((status) => {
        if (status.service === name) states.push(status.state);
      });
      let calls = 0;
      let ask: () => Promise<void> = async () => alwaysFail();
      const graph = singleNodeGraph(
        async () => {
          calls++;
          await ask();
        },
        { circuitBreaker: { service: name, failures: 2, resetMs: 1_000 } },
        { ports, ...compileOptions() },
      );
      let threads = 0;
      const codeOf = async () =>
        await graph.invoke({}, { threadId: `t${threads++}` }).then(
          () => "fine",
          (error: AgentmaticError) => error.code,
        );
      expect([await codeOf(), await codeOf()]).toEqual(["NodeFailed", "NodeFailed"]);
      expect([await codeOf(), calls]).toEqual(["CircuitOpen", 2]);

      await clock.advance(1_000);
      // Calls that arrive while the probe is pending must be rejected without running.
      const gate = Promise.withResolvers<void>();
      ask = () => gate.promise;
      const probe = watched(codeOf());
      await settle();
      expect(await Promise.all([codeOf(), codeOf(), codeOf()])).toEqual(["CircuitOpen", "CircuitOpen", "CircuitOpen"]);
      expect([calls, probe.state]).toEqual([3, "pending"]);
      gate.reject(new Error("still down"));
      await clock.advance(0);
      expect(probe.value).toBe("NodeFailed");

      // The failed probe doubled the reset time.
      await clock.advance(1_999);
      expect([await codeOf(), calls]).toEqual(["CircuitOpen", 3]);
      await clock.advance(1);
      ask = async () => undefined;
      expect(await codeOf()).toBe("fine");
      expect(await codeOf()).toBe("fine");
      expect(states).toEqual(["open", "half-open", "open", "half-open", "closed"]);
      stop();
    });

    it("does not count what a node throws because its run was cancelled", async () => {
      const { ports } = virtualTime();
      const cancel = new AbortController();
      const graph = singleNodeGraph(
        async (_state, { signal }) => {
          if (cancel.signal.aborted) return;
          await new Promise((_resolve, reject) => {
            signal.addEventListener("abort", () => reject(new Error("socket hang up")));
            cancel.abort();
          });
        },
        { circuitBreaker: { service: nextServiceName(), failures: 1 } },
        { ports, ...compileOptions() },
      );
      const cancelled = graph.invoke({}, { threadId: "a", signal: cancel.signal });
      await expect(cancelled).rejects.toMatchObject({ code: "Cancelled" });
      await settle();
      await expect(graph.invoke({}, { threadId: "b" })).resolves.toBeDefined();
    });

    it("keeps separate breakers per virtual clock, and shares them between real clocks", async () => {
      const circuitBreaker = { service: nextServiceName(), failures: 1 };
      const codeOn = (ports: Ports) =>
        singleNodeGraph(alwaysFail, { circuitBreaker }, { ports, ...compileOptions() })
          .invoke({}, { threadId: "t" })
          .catch((error: AgentmaticError) => error.code);
      const { ports } = virtualTime();
      expect([await codeOn(ports), await codeOn({ ...ports })]).toEqual(["NodeFailed", "CircuitOpen"]);
      expect(await codeOn(virtualTime().ports)).toBe("NodeFailed");
      const wrapped = { ...systemPorts, clock: { ...systemPorts.clock } };
      expect([await codeOn(wrapped), await codeOn(systemPorts)]).toEqual(["NodeFailed", "CircuitOpen"]);
      expect(defaultBreakers.states()).toContainEqual({ ...circuitBreaker, state: "open" });
    });

    it("names the service, graph and node when the circuit is open", async () => {
      const { ports } = virtualTime();
      const name = nextServiceName();
      const graph = singleNodeGraph(
        alwaysFail,
        { circuitBreaker: { service: name, failures: 1, resetMs: 5_000 } },
        { ports, ...compileOptions() },
      );
      await expect(graph.invoke({}, { threadId: "a" })).rejects.toMatchObject({ code: "NodeFailed" });
      await expect(graph.invoke({}, { threadId: "b" })).rejects.toMatchObject({
        code: "CircuitOpen",
        message: mentioning("g", "work", name),
      });
    });
  });

  describe("cancel", () => {
    it("aborts every running node and ends retry delays immediately", async () => {
      const stopped: string[] = [];
      const started: string[] = [];
      const graph = new StateGraph({ log: listChannel() })
        .addNode<string>("work", async (item, ctx) => {
          ctx.signal.addEventListener("abort", () => stopped.push(item));
          started.push(item);
          await new Promise(() => undefined);
        })
        .addNode("retries", () => alwaysFail(), { retryPolicy: { initialInterval: 3_600_000 } })
        .addConditionalEdges(START, () => [new Send("work", "a"), new Send("work", "b"), "retries"], [
          "work",
          "retries",
        ])
        .compile(compileOptions());
      const controller = new AbortController();
      const end = graph.invoke({}, { ...thread, signal: controller.signal });
      end.catch(() => undefined);
      await until(() => started.length === 2, { what: "both tasks to start" });
      controller.abort();
      await expect(end).rejects.toMatchObject({ code: "Cancelled" });
      expect(stopped).toEqual(["a", "b"]);
    });

    it("fails with DeadlineExceeded when the run's timeout expires", async () => {
      const { clock, ports } = virtualTime();
      const graph = singleNodeGraph(async () => await new Promise(() => undefined), {}, { ports, ...compileOptions() });
      const end = watched(graph.invoke({}, { ...thread, timeout: 700 }));
      await clock.advance(699);
      expect(end.state).toBe("pending");
      await clock.advance(1);
      const message = mentioning("g", "work", 700);
      expect(end.reason).toMatchObject({ code: "DeadlineExceeded", message });
    });
  });

  describe("drain", () => {
    it("finishes the current superstep and does not start the next", async () => {
      const control = new RunControl();
      const graph = new StateGraph({ log: listChannel() })
        .addSequence({
          first: async () => {
            control.requestDrain("deploy");
            await settle();
            return { log: ["first"] };
          },
          second: () => ({ log: ["second"] }),
        })
        .addEdge(START, "first")
        .compile({ name: "g", ...compileOptions() });
      await expect(graph.invoke({}, { ...thread, control })).rejects.toMatchObject({
        code: "Unavailable",
        message: mentioning("g", "deploy"),
      });
      expect(control).toMatchObject({ drainRequested: true, drainReason: "deploy", drained: true });
    });

    it("has no effect in a run's last superstep", async () => {
      const control = new RunControl();
      const graph = singleNodeGraph(
        () => {
          control.requestDrain();
          return { log: ["done"] };
        },
        {},
        compileOptions(),
      );
      expect(await graph.invoke({}, { ...thread, control })).toEqual({ log: ["done"] });
      expect(control.drained).toBe(false);
    });
  });
});
