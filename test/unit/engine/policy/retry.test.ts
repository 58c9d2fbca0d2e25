import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { LoadAPIKeyError } from "ai";
import fc from "fast-check";
import { describe, expect, test } from "vitest";
import {
  checkRetry,
  type RetryPolicy,
  retryable,
  retryDelayMs,
  withRetry,
} from "../../../../src/engine/policy/retry.ts";
import { AgentmaticError, type ErrorCode, errorCodes } from "../../../../src/errors.ts";
import { settle, virtualPorts, watched } from "./async-helpers.ts";

const neverAborted = new AbortController().signal;
const policies = fc.record(
  {
    initialInterval: fc.double({ min: 0, max: 86_400_000, noNaN: true }),
    backoffFactor: fc.double({ min: 1, max: 1_000, noNaN: true }),
    maxInterval: fc.double({ min: 0, max: 86_400_000, noNaN: true }),
    jitter: fc.boolean(),
  },
  { requiredKeys: [] },
);
const attempts = fc.integer({ min: 1, max: 1_000 });
const randoms = fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true });

describe("retryDelayMs", () => {
  test("never exceeds maxInterval, and jitter shortens it by at most half", () => {
    fc.assert(
      fc.property(policies, attempts, randoms, (policy, attempt, random) => {
        checkRetry("retryPolicy", policy);
        const withoutJitter = retryDelayMs({ ...policy, jitter: false }, attempt, random);
        const wait = retryDelayMs(policy, attempt, random);
        expect(withoutJitter).toBeLessThanOrEqual(policy.maxInterval ?? 128_000);
        expect(withoutJitter).toBeGreaterThanOrEqual(0);
        if (policy.jitter === false) expect(wait).toBe(withoutJitter);
        else {
          expect(wait).toBeGreaterThanOrEqual(withoutJitter / 2);
          expect(wait).toBeLessThanOrEqual(withoutJitter);
        }
      }),
    );
  });

  test("grows by backoffFactor up to maxInterval", () => {
    fc.assert(
      fc.property(policies, attempts, (policy, attempt) => {
        const steady = { ...policy, jitter: false };
        const wait = retryDelayMs(steady, attempt, 0);
        const next = retryDelayMs(steady, attempt + 1, 0);
        expect(next).toBeGreaterThanOrEqual(wait);
        const bound = policy.maxInterval ?? 128_000;
        if (next < bound && wait > 1e-300) expect(next / wait).toBeCloseTo(policy.backoffFactor ?? 2, 6);
      }),
    );
  });

  test("uses LangGraph.js's defaults for missing or undefined fields", () => {
    const none: Record<string, unknown> = {
      initialInterval: undefined,
      backoffFactor: undefined,
      maxInterval: undefined,
    };
    for (const policy of [{}, none] as RetryPolicy[]) {
      const waits = [1, 2, 3, 9, 10].map((attempt) => retryDelayMs({ ...policy, jitter: false }, attempt, 0));
      expect(waits).toEqual([500, 1_000, 2_000, 128_000, 128_000]);
      expect(retryDelayMs(policy, 1, 0)).toBe(250);
    }
  });
});

test("an initialInterval of 0 gives no delay on any attempt", () => {
  expect(retryDelayMs({ initialInterval: 0, backoffFactor: 1_000 }, 1_000, 0.5)).toBe(0);
});

describe("checkRetry", () => {
  const bad: [unknown, string][] = [
    [null, "p"],
    [3, "p"],
    [{ initialInterval: -1 }, "p.initialInterval"],
    [{ initialInterval: Number.NaN }, "p.initialInterval"],
    [{ initialInterval: "500" }, "p.initialInterval"],
    [{ backoffFactor: 0.5 }, "p.backoffFactor"],
    [{ maxInterval: Number.POSITIVE_INFINITY }, "p.maxInterval"],
    [{ maxAttempts: 0 }, "p.maxAttempts"],
    [{ maxAttempts: 2.5 }, "p.maxAttempts"],
    [{ jitter: "yes" }, "p.jitter"],
    [{ logWarning: 1 }, "p.logWarning"],
    [{ retryOn: 5 }, "p.retryOn"],
    [{ retryOn: [() => true] }, "p.retryOn"],
    [{ retryOn: [""] }, "p.retryOn"],
  ];
  test.each(bad)("rejects %j and names %s", (policy, field) => {
    const thrown = catchError(() => checkRetry("p", policy));
    expect(thrown).toMatchObject({ code: "InvalidArgument", details: { field } });
  });

  test("accepts valid policies", () => {
    const full = { maxAttempts: 5, retryOn: [Error, "Timeout", "ECONNRESET"], jitter: false, logWarning: false };
    for (const policy of [{}, full, { retryOn: () => true }]) expect(() => checkRetry("p", policy)).not.toThrow();
  });
});

class HttpError extends Error {
  readonly status: number;
  constructor(status: number) {
    super(`answered ${status}`);
    this.status = status;
  }
}

function nodeFailed(cause: unknown): AgentmaticError {
  return new AgentmaticError("NodeFailed", "a node failed", { cause });
}

describe("the default retry policy", () => {
  const retried: [string, unknown][] = [
    ["a plain error", new Error("no answer")],
    ["a string", "no answer"],
    ["undefined", undefined],
    ["null", null],
    ["an object", { oops: true }],
    ["500", new HttpError(500)],
    ["503", { statusCode: 503 }],
    ["axios 502", { name: "AxiosError", message: "m", response: { status: 502 } }],
    ["408", new HttpError(408)],
    ["409", new HttpError(409)],
    ["425", new HttpError(425)],
    ["429", new HttpError(429)],
    ["an AbortSignal timeout", new DOMException("late", "TimeoutError")],
    ["a network error in Node", new TypeError("fetch failed", { cause: new Error("ECONNREFUSED") })],
    ["a network error in Chromium", new TypeError("Failed to fetch")],
    ["a network error in Firefox", new TypeError("NetworkError when attempting to fetch resource.")],
    ["a network error in Safari", new TypeError("Load failed")],
    ["a network error in Deno", new TypeError("error reading a body from connection")],
    ["a network error in Bun", Object.assign(new TypeError("getaddrinfo ENOTFOUND x"), { code: "ENOTFOUND" })],
    ["a truncated body in Node", new TypeError("terminated", { cause: new Error("other side closed") })],
    ["an AggregateError with one retryable error", new AggregateError([new ReferenceError("x"), new HttpError(500)])],
    ["a 500 in a subgraph", nodeFailed(nodeFailed(new HttpError(500)))],
    ["a frozen error", Object.freeze(new Error("frozen"))],
    ["a getter that throws", withThrowingGetters()],
    ["a revoked proxy", revokedProxy()],
  ];
  test.each(retried)("retries %s", (_name, thrown) => {
    expect(retryable({}, thrown)).toBe(true);
    expect(retryable({}, nodeFailed(thrown))).toBe(true);
  });

  const notRetried: [string, unknown][] = [
    ["TypeError", catchError(() => (undefined as unknown as { x: number }).x)],
    ["a missing fetch function", new TypeError("fetch is not a function")],
    ["a TypeError that only mentions fetch", new TypeError("x.fetch is not a function")],
    ["a wrong argument", Object.assign(new TypeError("bad"), { code: "ERR_INVALID_ARG_TYPE" })],
    ["a bad URL", new TypeError("Failed to parse URL from nope", { cause: new TypeError("Invalid URL") })],
    ["ReferenceError", new ReferenceError("x is not defined")],
    ["SyntaxError", catchError(() => JSON.parse("{"))],
    ["RangeError", new RangeError("Maximum call stack size exceeded")],
    ["a TypeError from another realm", { name: "TypeError", message: "x is not a function" }],
    ["400", new HttpError(400)],
    ["401", { statusCode: 401 }],
    ["404", { response: { status: "404" } }],
    ["422", new HttpError(422)],
    ["an exhausted quota", Object.assign(new HttpError(429), { error: { code: "insufficient_quota" } })],
    ["a missing key in the AI SDK", new LoadAPIKeyError({ message: "no key" })],
    ["an abort", new DOMException("stopped", "AbortError")],
    ["an axios cancellation", Object.assign(new Error("canceled"), { name: "CanceledError" })],
    ["an AggregateError without a retryable error", new AggregateError([new ReferenceError("x"), new HttpError(404)])],
    ["a TypeError in a subgraph", nodeFailed(nodeFailed(new TypeError("x is not a function")))],
  ];
  test.each(notRetried)("does not retry %s", (_name, thrown) => {
    expect(retryable({}, thrown)).toBe(false);
    expect(retryable({}, nodeFailed(thrown))).toBe(false);
  });

  test("classifies an AgentmaticError by its code", () => {
    const never: ErrorCode[] = [
      "Cancelled",
      "FencedOut",
      "InvalidArgument",
      "InvalidGraph",
      "StateNotSerializable",
      "BudgetExceeded",
      "StepLimit",
      "PermissionDenied",
      "DataLoss",
    ];
    const always: ErrorCode[] = [
      "Timeout",
      "CircuitOpen",
      "Unavailable",
      "ResourceExhausted",
      "NodeFailed",
      "Internal",
    ];
    for (const code of never) expect([code, retryable({}, new AgentmaticError(code, "x"))]).toEqual([code, false]);
    for (const code of always) expect([code, retryable({}, new AgentmaticError(code, "x"))]).toEqual([code, true]);
    // Every code must agree with the errorCodes table.
    for (const code of Object.keys(errorCodes) as ErrorCode[]) {
      const expected = errorCodes[code].retryable || code === "NodeFailed" || code === "Internal";
      expect([code, retryable({}, new AgentmaticError(code, "x"))]).toEqual([code, expected]);
    }
  });

  test("classifies real fetch errors of this runtime", async () => {
    const server = createServer((request, response) => {
      if (request.url === "/cut") {
        response.writeHead(200, { "content-length": "1000" });
        response.write("x", () => response.destroy());
      } else request.socket.destroy();
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    try {
      for (const path of ["/cut", "/reset"]) {
        const thrown = await fetch(url + path)
          .then((response) => response.text())
          .catch((error: unknown) => error);
        expect(thrown).toBeInstanceOf(TypeError);
        expect(retryable({}, thrown)).toBe(true);
      }
    } finally {
      await new Promise((resolve) => server.close(resolve));
    }
    const refused = await fetch(url).catch((error: unknown) => error);
    expect(retryable({}, refused)).toBe(true);
    // Deno reports the system error code only in the message.
    expect(retryable({ retryOn: ["ECONNREFUSED"] }, refused)).toBe(!("Deno" in globalThis));
    const badUrl = await fetch("nope").catch((error: unknown) => error);
    expect(badUrl).toBeInstanceOf(TypeError);
    expect(retryable({}, badUrl)).toBe(false);
  });
});

describe("retryOn", () => {
  test("as a function receives the unwrapped error and must return exactly true", () => {
    const thrown = new HttpError(404);
    const observed: unknown[] = [];
    const retryOn = (error: unknown) => {
      observed.push(error);
      return (error as HttpError).status === 404;
    };
    expect(retryable({ retryOn }, nodeFailed(nodeFailed(thrown)))).toBe(true);
    expect(observed).toEqual([thrown]);
    expect(retryable({ retryOn: () => "yes" as unknown as boolean }, thrown)).toBe(false);
  });

  test("as a list matches classes, codes and names", () => {
    const policy: RetryPolicy = { retryOn: [HttpError, "Timeout", "ECONNRESET", "RateLimitError"] };
    expect(retryable(policy, nodeFailed(new HttpError(404)))).toBe(true);
    expect(retryable(policy, new AgentmaticError("Timeout", "x"))).toBe(true);
    expect(retryable(policy, nodeFailed(Object.assign(new Error("x"), { code: "ECONNRESET" })))).toBe(true);
    expect(retryable(policy, Object.assign(new Error("x"), { name: "RateLimitError" }))).toBe(true);
    expect(retryable(policy, new AgentmaticError("CircuitOpen", "x"))).toBe(false);
    expect(retryable(policy, new Error("x"))).toBe(false);
    expect(retryable(policy, undefined)).toBe(false);
    expect(retryable({ retryOn: [HttpError] }, revokedProxy())).toBe(false);
    expect(retryable({ retryOn: [] }, new Error("x"))).toBe(false);
  });

  test("as a list with TimeoutError also matches a task's own timeout", () => {
    expect(retryable({ retryOn: ["TimeoutError"] }, new AgentmaticError("Timeout", "x"))).toBe(true);
    expect(retryable({ retryOn: ["TimeoutError"] }, new AgentmaticError("Unavailable", "x"))).toBe(false);
  });
});

describe("withRetry", () => {
  test("backs off between attempts and returns the first success", async () => {
    const { clock, ports, lines } = virtualPorts(() => 0.999_999);
    const calls: [number, number][] = [];
    const run = async (attempt: number) => {
      calls.push([attempt, clock.monotonicMs()]);
      if (attempt < 3) throw new Error("secret of the state");
      return "done";
    };
    const observed = watched(withRetry([{ jitter: false }], run, { ports, signal: neverAborted, name: "pay" }));
    await clock.advance(499);
    expect(calls.length).toBe(1);
    await clock.advance(1);
    expect(calls.length).toBe(2);
    await clock.advance(1_000);
    expect(observed).toMatchObject({ state: "resolved", value: "done" });
    expect(calls).toEqual([
      [1, 1_000],
      [2, 1_500],
      [3, 2_500],
    ]);
    expect(lines.map(({ level, fields }) => [level, fields])).toEqual([
      ["warn", { name: "pay", code: "NodeFailed", attempt: 1, delayMs: 500 }],
      ["warn", { name: "pay", code: "NodeFailed", attempt: 2, delayMs: 1_000 }],
    ]);
    expect(clock.pending).toBe(0);
  });

  test("sets no timer and reads no signal if the first attempt succeeds", async () => {
    const { clock, ports } = virtualPorts();
    const options = {
      ports,
      get signal(): AbortSignal {
        throw new Error("The signal was read, but creating one costs as much as a superstep");
      },
    };
    await expect(withRetry([{}], async () => 7, options)).resolves.toBe(7);
    expect(clock.made).toBe(0);
  });

  test("makes maxAttempts attempts and rethrows the last error", async () => {
    await fc.assert(
      fc.asyncProperty(fc.integer({ min: 1, max: 20 }), async (maxAttempts) => {
        const { clock, ports, lines } = virtualPorts();
        const errors: Error[] = [];
        const run = async (attempt: number) => {
          errors.push(new Error(`try ${attempt}`));
          throw errors.at(-1);
        };
        const policy = { maxAttempts, initialInterval: 10, maxInterval: 10, logWarning: false };
        const observed = watched(withRetry([policy], run, { ports, signal: neverAborted }));
        await clock.advance(10 * maxAttempts);
        expect(observed).toEqual({ state: "rejected", reason: errors.at(-1) });
        expect(errors.length).toBe(maxAttempts);
        expect(lines).toEqual([]);
      }),
      { numRuns: 25 },
    );
  });

  test("retries a synchronous throw", async () => {
    const { ports } = virtualPorts();
    let calls = 0;
    const run = (): Promise<number> => {
      calls++;
      if (calls < 3) throw new Error("not even a promise");
      return Promise.resolve(calls);
    };
    await expect(
      withRetry([{ initialInterval: 0 }], run, { ports: withImmediateTimers(ports), signal: neverAborted }),
    ).resolves.toBe(3);
  });

  test("uses the first policy that matches the error", async () => {
    const { clock, ports } = virtualPorts();
    const list: RetryPolicy[] = [
      { retryOn: ["Timeout"], maxAttempts: 2, initialInterval: 10, jitter: false },
      { maxAttempts: 5, initialInterval: 1_000, jitter: false, backoffFactor: 1 },
    ];
    const waits: number[] = [];
    const onRetry = (_error: unknown, _attempt: number, delayMs: number) => waits.push(delayMs);
    const failing = (errors: readonly unknown[]) => async (attempt: number) => {
      if (attempt <= errors.length) throw errors[attempt - 1];
      return attempt;
    };
    const timeout = new AgentmaticError("Timeout", "late");
    const first = watched(withRetry(list, failing([timeout, timeout]), { ports, signal: neverAborted, onRetry }));
    await clock.advance(10_000);
    // The second policy would allow another attempt, but the first one matches timeouts.
    expect(first).toMatchObject({ state: "rejected", reason: timeout });
    const second = watched(
      withRetry(list, failing([timeout, new Error("x")]), { ports, signal: neverAborted, onRetry }),
    );
    await clock.advance(10_000);
    expect(second).toMatchObject({ state: "resolved", value: 3 });
    expect(waits).toEqual([10, 10, 1_000]);
    await expect(withRetry([], failing([timeout]), { ports, signal: neverAborted })).rejects.toBe(timeout);
  });

  test("honours retryAfterMs and Retry-After headers", async () => {
    const { clock, ports } = virtualPorts();
    const cases: [unknown, number][] = [
      [new AgentmaticError("CircuitOpen", "x", { retryAfterMs: 7_000 }), 7_000],
      [nodeFailed(Object.assign(new Error("x"), { retryAfterMs: 3_000 })), 3_000],
      [{ statusCode: 429, responseHeaders: { "retry-after": "4" } }, 4_000],
      [{ status: 429, headers: new Headers({ "Retry-After": "2" }) }, 2_000],
      [{ status: 429, headers: { "retry-after": "Wed, 21 Oct 2026 07:28:00 GMT" } }, 500],
      [{ status: 429, headers: { "retry-after": "0" } }, 500],
      [new AgentmaticError("CircuitOpen", "x", { retryAfterMs: 3 }), 500],
    ];
    for (const [thrown, waitMs] of cases) {
      const waits: number[] = [];
      const onRetry = (_error: unknown, _attempt: number, delayMs: number) => waits.push(delayMs);
      const run = async (attempt: number) => {
        if (attempt === 1) throw thrown;
      };
      const observed = watched(withRetry([{ jitter: false }], run, { ports, signal: neverAborted, onRetry }));
      await clock.advance(waitMs);
      expect([waits, observed.state]).toEqual([[waitMs], "resolved"]);
    }
  });

  test("throws immediately if the delay exceeds a day or the run's deadline", async () => {
    const { clock, ports } = virtualPorts();
    const days = new AgentmaticError("ResourceExhausted", "x", { retryAfterMs: 3e9 });
    const fails = (thrown: unknown) => async () => {
      throw thrown;
    };
    await expect(withRetry([{}], fails(days), { ports, signal: neverAborted })).rejects.toBe(days);
    const soon = new Error("x");
    const deadlineMs = clock.monotonicMs() + 499;
    await expect(withRetry([{ jitter: false }], fails(soon), { ports, signal: neverAborted, deadlineMs })).rejects.toBe(
      soon,
    );
    expect(clock.made).toBe(0);
  });

  test("stops waiting and retrying when aborted", async () => {
    const { clock, ports } = virtualPorts();
    const stop = new AbortController();
    let calls = 0;
    const run = async () => {
      calls++;
      throw new Error("x");
    };
    const waiting = watched(withRetry([{}], run, { ports, signal: stop.signal }));
    await settle();
    const reason = new Error("cancelled by its caller");
    stop.abort(reason);
    await settle();
    expect(waiting).toEqual({ state: "rejected", reason });
    expect(clock.pending).toBe(0);
    const nodeError = new Error("x");
    const later = withRetry([{}], () => Promise.reject(nodeError), { ports, signal: stop.signal });
    await expect(later).rejects.toBe(nodeError);
    expect(calls).toBe(1);
  });

  test("rethrows a final error without consulting the policies", async () => {
    const { ports } = virtualPorts();
    const interrupt = new Error("the graph waits");
    let consulted = false;
    const retryOn = () => {
      consulted = true;
      return true;
    };
    const options = { ports, signal: neverAborted, final: (thrown: unknown) => thrown === interrupt };
    await expect(withRetry([{ retryOn }], () => Promise.reject(interrupt), options)).rejects.toBe(interrupt);
    expect(consulted).toBe(false);
  });

  test("rethrows the node's error if retryOn throws", async () => {
    const { ports, lines } = virtualPorts();
    const retryOn = () => {
      throw new Error("a mistake in retryOn");
    };
    const nodeError = new Error("the node's");
    await expect(
      withRetry([{ retryOn }], () => Promise.reject(nodeError), { ports, signal: neverAborted }),
    ).rejects.toBe(nodeError);
    expect(lines).toMatchObject([{ level: "error" }]);
  });

  test("does not retry or leave an unhandled rejection if retryOn is async", async () => {
    const { ports, lines } = virtualPorts();
    const retryOn = (async () => Promise.reject(new Error("too late"))) as unknown as () => boolean;
    const nodeError = new Error("the node's");
    await expect(
      withRetry([{ retryOn }], () => Promise.reject(nodeError), { ports, signal: neverAborted }),
    ).rejects.toBe(nodeError);
    expect(lines).toMatchObject([{ level: "error" }]);
  });
});

function withImmediateTimers(ports: ReturnType<typeof virtualPorts>["ports"]): typeof ports {
  const after = (_delayMs: number, run: () => void) => {
    queueMicrotask(run);
    return () => {};
  };
  return { ...ports, timers: { after } };
}

function catchError(run: () => unknown): unknown {
  try {
    run();
  } catch (thrown) {
    return thrown;
  }
  throw new Error("Expected the call to throw");
}

function withThrowingGetters(): object {
  const fails = (): never => {
    throw new Error("getter failed");
  };
  const names = ["name", "message", "code", "cause", "status", "statusCode", "response", "errors", "retryAfterMs"];
  return Object.defineProperties({}, Object.fromEntries(names.map((name) => [name, { get: fails }])));
}

function revokedProxy(): object {
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  return proxy;
}
