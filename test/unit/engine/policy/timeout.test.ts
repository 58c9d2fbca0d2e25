import fc from "fast-check";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { readTimeout, type TimeoutScope, withTimeout } from "../../../../src/engine/policy/timeout.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { deferred, settle, virtualPorts, watched } from "./async-helpers.ts";

const unhandled: unknown[] = [];
const onUnhandled = (reason: unknown) => unhandled.push(reason);
beforeEach(() => {
  unhandled.length = 0;
  process.on("unhandledRejection", onUnhandled);
});
afterEach(() => {
  process.off("unhandledRejection", onUnhandled);
});

/** Creates an AbortController that counts its signal's listeners. */
function createCountingController(): { readonly controller: AbortController; readonly listeners: () => number } {
  const controller = new AbortController();
  const { signal } = controller;
  let listeners = 0;
  const add = signal.addEventListener.bind(signal);
  const remove = signal.removeEventListener.bind(signal);
  signal.addEventListener = (...args: Parameters<AbortSignal["addEventListener"]>) => {
    listeners++;
    add(...args);
  };
  signal.removeEventListener = (...args: Parameters<AbortSignal["removeEventListener"]>) => {
    listeners--;
    remove(...args);
  };
  return { controller, listeners: () => listeners };
}

function setUp() {
  const { clock, ports } = virtualPorts();
  const { controller, listeners } = createCountingController();
  return { clock, controller, listeners, options: { ports, signal: controller.signal, name: "pay" } };
}

describe("runTimeout", () => {
  test("fails a hanging node at the limit and aborts its signal", async () => {
    const { clock, options, listeners } = setUp();
    let scope: TimeoutScope | undefined;
    const outcome = watched(
      withTimeout({ runTimeout: 500 }, options, (received) => {
        scope = received;
        return new Promise(() => {});
      }),
    );
    await clock.advance(499);
    expect([outcome.state, scope?.signal.aborted]).toEqual(["pending", false]);
    scope?.heartbeat();
    await clock.advance(1);
    expect(outcome.reason).toMatchObject({
      code: "Timeout",
      message: mentioning('"pay"'),
      details: { kind: "run", limitMs: 500, elapsedMs: 500 },
    });
    expect(scope?.signal.reason).toBe(outcome.reason);
    expect([clock.pending, listeners()]).toEqual([0, 0]);
  });

  test.each(["resolves", "rejects"])("cleans up after work that %s in time", async (how) => {
    const { clock, options, listeners } = setUp();
    const error = new Error("its own");
    const run = () => (how === "resolves" ? Promise.resolve("done") : Promise.reject(error));
    const outcome = watched(withTimeout({ runTimeout: 500, idleTimeout: 100 }, options, run));
    await settle();
    expect(outcome).toEqual(
      how === "resolves" ? { state: "resolved", value: "done" } : { state: "rejected", reason: error },
    );
    expect([clock.pending, listeners()]).toEqual([0, 0]);
  });

  test("cleans up after a synchronous throw", async () => {
    const { clock, options, listeners } = setUp();
    const error = new Error("its own");
    const run = (): Promise<void> => {
      throw error;
    };
    await expect(withTimeout({ runTimeout: 500 }, options, run)).rejects.toBe(error);
    await expect(withTimeout({}, options, run)).rejects.toBe(error);
    expect([clock.pending, listeners()]).toEqual([0, 0]);
  });

  test.each(["resolve", "reject"] as const)("ignores a late %s", async (how) => {
    const { clock, options } = setUp();
    const late = deferred<string>();
    let scope: TimeoutScope | undefined;
    const outcome = watched(
      withTimeout({ runTimeout: 50, idleTimeout: 30 }, options, (received) => {
        scope = received;
        received.signal.addEventListener("abort", () => late.reject(new Error("stopped")));
        return late.promise;
      }),
    );
    await clock.advance(60);
    late[how]("late" as never);
    scope?.heartbeat();
    scope?.progress();
    await clock.advance(1_000);
    expect(outcome).toMatchObject({ state: "rejected", reason: { code: "Timeout", details: { kind: "idle" } } });
    expect(clock.pending).toBe(0);
    expect(unhandled).toEqual([]);
  });
});

describe("idleTimeout", () => {
  test("fails an idle node and restarts on each heartbeat", async () => {
    const { clock, options } = setUp();
    let scope: TimeoutScope | undefined;
    const outcome = watched(
      withTimeout({ idleTimeout: 100 }, options, (received) => {
        scope = received;
        return new Promise(() => {});
      }),
    );
    for (let beat = 0; beat < 10; beat++) {
      await clock.advance(99);
      scope?.heartbeat();
    }
    await clock.advance(99);
    expect(outcome.state).toBe("pending");
    await clock.advance(1);
    expect(outcome.reason).toMatchObject({
      code: "Timeout",
      message: mentioning('"pay"'),
      details: { kind: "idle", limitMs: 100, elapsedMs: 1_090 },
    });
  });

  test.each([
    ["auto", "pending"],
    ["heartbeat", "rejected"],
  ] as const)("with refreshOn %s, a node that only streams is %s", async (refreshOn, state) => {
    const { clock, options } = setUp();
    let scope: TimeoutScope | undefined;
    const outcome = watched(
      withTimeout({ idleTimeout: 100, refreshOn }, options, (received) => {
        scope = received;
        return new Promise(() => {});
      }),
    );
    await clock.advance(60);
    scope?.progress();
    await clock.advance(60);
    expect(outcome.state).toBe(state);
  });

  test("sets no timer per progress event, since a token stream has thousands", async () => {
    const { clock, options } = setUp();
    const end = deferred<void>();
    const work = withTimeout({ idleTimeout: 100 }, options, (scope) => {
      for (let token = 0; token < 10_000; token++) scope.progress();
      return end.promise;
    });
    expect(clock.made).toBe(1);
    end.resolve();
    await work;
  });

  test("fires exactly one limit after the last heartbeat, unless runTimeout fires first", async () => {
    const gaps = fc.array(fc.integer({ min: 1, max: 150 }), { maxLength: 12, size: "max" });
    await fc.assert(
      fc.asyncProperty(
        gaps,
        fc.option(fc.integer({ min: 1, max: 900 }), { nil: undefined }),
        async (beats, runTimeout) => {
          const { clock, options } = setUp();
          let scope: TimeoutScope | undefined;
          let endedMs: number | undefined;
          const policy = { idleTimeout: 100, ...(runTimeout === undefined ? {} : { runTimeout }) };
          const work = withTimeout(policy, options, (received) => {
            scope = received;
            return new Promise<never>(() => {});
          });
          const startMs = clock.monotonicMs();
          const kind = work.catch((thrown) => {
            endedMs = clock.monotonicMs() - startMs;
            return thrown.details.kind as string;
          });
          let lastMs = 0;
          let atMs = 0;
          for (const gap of beats) {
            await clock.advance(gap);
            atMs += gap;
            scope?.heartbeat();
            if (gap >= 100) break;
            lastMs = atMs;
          }
          await clock.advance(2_000);
          const idleMs = lastMs + 100;
          expect(endedMs).toBe(Math.min(idleMs, runTimeout ?? idleMs));
          if (idleMs !== runTimeout) expect(await kind).toBe(idleMs < (runTimeout ?? Infinity) ? "idle" : "run");
          expect(clock.pending).toBe(0);
        },
      ),
      { numRuns: 60 },
    );
  });
});

describe("the run's signal", () => {
  test("rejects the attempt with its reason and aborts the node's signal", async () => {
    const { clock, controller, options, listeners } = setUp();
    let scope: TimeoutScope | undefined;
    const outcome = watched(
      withTimeout({ runTimeout: 500, idleTimeout: 100 }, options, (received) => {
        scope = received;
        return new Promise(() => {});
      }),
    );
    await settle();
    const reason = new Error("cancelled");
    controller.abort(reason);
    await settle();
    expect(outcome).toEqual({ state: "rejected", reason });
    expect(scope?.signal.reason).toBe(reason);
    expect([clock.pending, listeners()]).toEqual([0, 0]);
  });

  test("prevents the node and timer from starting if already aborted", async () => {
    const { clock, controller, options, listeners } = setUp();
    const reason = new Error("cancelled");
    controller.abort(reason);
    let called = false;
    const work = withTimeout({ runTimeout: 500 }, options, async () => {
      called = true;
    });
    await expect(work).rejects.toBe(reason);
    expect([called, clock.made, listeners()]).toEqual([false, 0, 0]);
  });
});

test("sets no timer and passes the run's signal through if there is no limit", async () => {
  const { clock, options, listeners } = setUp();
  const received = await withTimeout({ refreshOn: "auto" }, options, async (scope) => {
    scope.heartbeat();
    scope.progress();
    return scope.signal;
  });
  expect(received).toBe(options.signal);
  expect([clock.made, listeners()]).toEqual([0, 0]);
});

describe("readTimeout", () => {
  const bad: [unknown, string][] = [
    [0, "t"],
    [-5, "t"],
    [Number.NaN, "t"],
    ["5s", "t"],
    [null, "t"],
    [{ runTimeout: 0 }, "t.runTimeout"],
    [{ runTimeout: "5" }, "t.runTimeout"],
    [{ idleTimeout: Number.POSITIVE_INFINITY }, "t.idleTimeout"],
    [{ refreshOn: "never" }, "t.refreshOn"],
  ];
  test.each(bad)("rejects %j and names %s", (received, field) => {
    expect(() => readTimeout("t", received as number)).toThrowError(
      expect.objectContaining({ code: "InvalidArgument", details: { field } }),
    );
  });

  test("treats a number as runTimeout", () => {
    expect(readTimeout("t", 5_000)).toEqual({ runTimeout: 5_000 });
    expect(readTimeout("t", { idleTimeout: 1, refreshOn: "heartbeat" })).toEqual({
      idleTimeout: 1,
      refreshOn: "heartbeat",
    });
  });
});
