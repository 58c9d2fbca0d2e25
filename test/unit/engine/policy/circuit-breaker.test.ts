import fc from "fast-check";
import { describe, expect, test } from "vitest";
import {
  type BreakerPolicy,
  type BreakerStatus,
  Breakers,
  checkBreaker,
  maxServices,
} from "../../../../src/engine/policy/circuit-breaker.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { isLong } from "../../../support/seed.ts";
import { type Deferred, deferred, settle, virtualPorts, watched } from "./async-helpers.ts";

const down = new Error("down");
const aborted = new DOMException("stopped", "AbortError");

function setUp(overrides: Partial<BreakerPolicy> = {}) {
  const breakers = new Breakers();
  const { clock, ports, lines } = virtualPorts();
  const policy = { service: "mail", failures: 3, resetMs: 1_000, ...overrides };
  const call = <T>(work: () => Promise<T>, neutral?: (thrown: unknown) => boolean) =>
    breakers.run(policy, work, { ports, ...(neutral ? { neutral } : {}) });
  const fail = (thrown: unknown = down) => call(() => Promise.reject(thrown)).catch((error: unknown) => error);
  const state = () => breakers.states()[0]?.state;
  return { breakers, clock, ports, lines, policy, call, fail, state };
}

describe("closed", () => {
  test("opens after consecutive failures and then rejects calls without running them", async () => {
    const { clock, call, fail, state } = setUp();
    for (let failure = 0; failure < 3; failure++) {
      expect(state()).not.toBe("open");
      expect(await fail()).toBe(down);
    }
    expect(state()).toBe("open");
    await clock.advance(400);
    let called = false;
    const rejection = await call(async () => {
      called = true;
    }).catch((error: unknown) => error);
    expect(called).toBe(false);
    expect(rejection).toMatchObject({
      code: "CircuitOpen",
      retryAfterMs: 600,
      message: expect.stringContaining('"mail"'),
      details: { service: "mail", state: "open" },
    });
  });

  test("resets the failure count on success", async () => {
    const { call, fail, state } = setUp();
    for (let round = 0; round < 5; round++) {
      await fail();
      await fail();
      await call(async () => "fine");
    }
    expect(state()).toBe("closed");
  });

  test("with windowMs, counts failures in the window regardless of successes", async () => {
    const { clock, call, fail, state } = setUp({ windowMs: 100 });
    const step = async () => {
      await fail();
      await call(async () => "fine");
      await clock.advance(50);
    };
    for (let round = 0; round < 10; round++) await step();
    expect(state()).toBe("closed");
    await fail();
    await fail();
    expect(state()).toBe("open");
  });

  test("does not count caller errors, aborts or neutral errors", async () => {
    const { call, fail, state } = setUp({ failures: 1 });
    const interrupt = new Error("the graph waits");
    const ignored = [
      aborted,
      new TypeError("x is not a function"),
      Object.assign(new Error("not found"), { status: 404 }),
      new AgentmaticError("InvalidArgument", "x"),
      new AgentmaticError("Cancelled", "x"),
      new AgentmaticError("CircuitOpen", "another service", { retryAfterMs: 5 }),
      new AgentmaticError("NodeFailed", "x", { cause: new AgentmaticError("NodeFailed", "y", { cause: aborted }) }),
    ];
    for (const thrown of ignored) expect(await fail(thrown)).toBe(thrown);
    const isInterrupt = (thrown: unknown) => thrown === interrupt;
    await expect(call(() => Promise.reject(interrupt), isInterrupt)).rejects.toBe(interrupt);
    expect(state()).toBe("closed");
    await fail(Object.assign(new Error("overloaded"), { status: 503 }));
    expect(state()).toBe("open");
  });

  test("passes the unwrapped error to each call's own failOn", async () => {
    const { breakers, ports, policy } = setUp({ failures: 1 });
    const seen: unknown[] = [];
    const failOn = (thrown: unknown) => {
      seen.push(thrown);
      return thrown === down;
    };
    const wrapped = new AgentmaticError("NodeFailed", "x", { cause: down });
    const run = (callPolicy: BreakerPolicy, thrown: unknown) =>
      breakers.run(callPolicy, () => Promise.reject(thrown), { ports }).catch(() => undefined);
    await run({ ...policy, failOn: () => false }, wrapped);
    expect(breakers.states()[0]?.state).toBe("closed");
    await run({ ...policy, failOn }, wrapped);
    expect(breakers.states()[0]?.state).toBe("open");
    expect(seen).toEqual([down]);
  });

  test("counts the failure and rethrows the original error if failOn throws", async () => {
    const failOn = () => {
      throw new Error("a mistake in failOn");
    };
    const { fail, state, lines } = setUp({ failures: 1, failOn });
    expect(await fail()).toBe(down);
    expect(state()).toBe("open");
    expect(lines).toMatchObject([{ level: "error" }]);
  });

  test("counts the failure without an unhandled rejection if failOn or a listener is async", async () => {
    const late = async () => Promise.reject(new Error("too late"));
    const { breakers, fail, state, lines } = setUp({ failures: 1, failOn: late as unknown as () => boolean });
    breakers.onChange(late as unknown as () => void);
    expect(await fail()).toBe(down);
    expect(state()).toBe("open");
    expect(lines).toMatchObject([{ level: "error" }]);
  });

  test("counts a synchronous throw", async () => {
    const { call, state } = setUp({ failures: 1 });
    const work = (): Promise<void> => {
      throw down;
    };
    await expect(call(work)).rejects.toBe(down);
    expect(state()).toBe("open");
  });
});

describe("half-open", () => {
  async function setUpForProbe(overrides: Partial<BreakerPolicy> = {}) {
    const set = setUp({ failures: 1, ...overrides });
    await set.fail();
    await set.clock.advance(overrides.resetMs ?? 1_000);
    return set;
  }

  test("allows exactly one probe and closes if it succeeds", async () => {
    const { clock, call, state } = await setUpForProbe();
    const probe = deferred<string>();
    const first = watched(call(() => probe.promise));
    expect(state()).toBe("half-open");
    await clock.advance(300);
    const others = await Promise.all(Array.from({ length: 20 }, () => call(async () => "in").catch((error) => error)));
    for (const rejection of others) expect(rejection).toMatchObject({ code: "CircuitOpen", retryAfterMs: 700 });
    probe.resolve("well again");
    await settle();
    expect([first.value, state()]).toEqual(["well again", "closed"]);
    await expect(call(async () => "in")).resolves.toBe("in");
  });

  test("doubles the open period after each failed probe, up to maxResetMs", async () => {
    const { clock, call, fail } = await setUpForProbe({ maxResetMs: 5_000 });
    const pauses: number[] = [];
    for (let probe = 0; probe < 5; probe++) {
      expect(await fail()).toBe(down);
      const rejection = (await call(async () => "in").catch((error) => error)) as AgentmaticError;
      pauses.push(rejection.retryAfterMs!);
      await clock.advance(rejection.retryAfterMs!);
    }
    expect(pauses).toEqual([2_000, 4_000, 5_000, 5_000, 5_000]);
    await call(async () => "in");
    await fail();
    // Closing the circuit resets the backoff.
    expect(await call(async () => "in").catch((error) => error.retryAfterMs)).toBe(1_000);
  });

  test("allows another probe immediately after an aborted one", async () => {
    const { call, fail, state } = await setUpForProbe();
    expect(await fail(aborted)).toBe(aborted);
    expect(state()).toBe("half-open");
    await call(async () => "in");
    expect(state()).toBe("closed");
  });

  test("allows another probe once a hanging probe's lease expires", async () => {
    const { clock, call, state } = await setUpForProbe();
    void call(() => new Promise(() => {}));
    await clock.advance(999);
    expect(await call(async () => "in").catch((error) => error.retryAfterMs)).toBe(1);
    await clock.advance(1);
    await expect(call(async () => "in")).resolves.toBe("in");
    expect(state()).toBe("closed");
  });

  test("closes if a probe succeeds after its lease expired, even with another probe in flight", async () => {
    const { clock, call, state } = await setUpForProbe();
    const slow = deferred<string>();
    void call(() => slow.promise);
    await clock.advance(1_500);
    void call(() => new Promise(() => {}));
    slow.resolve("slow, but well");
    await settle();
    expect(state()).toBe("closed");
  });

  test("does not allow a third probe when an expired probe is aborted", async () => {
    const { clock, call, state } = await setUpForProbe();
    const first = deferred<string>();
    void call(() => first.promise).catch(() => undefined);
    await clock.advance(1_500);
    void call(() => new Promise(() => {}));
    first.reject(aborted);
    await settle();
    expect(state()).toBe("half-open");
    await expect(call(async () => "in")).rejects.toMatchObject({ code: "CircuitOpen" });
  });

  test("ignores the outcomes of calls that started before the circuit opened", async () => {
    const { clock, call, fail, state } = setUp({ failures: 1 });
    const early = [deferred<string>(), deferred<string>(), deferred<string>()];
    const calls = early.map(({ promise }) => watched(call(() => promise)));
    await fail();
    early[0]?.resolve("late");
    await settle();
    expect(state()).toBe("open");
    await clock.advance(1_000);
    void call(() => new Promise(() => {}));
    early[1]?.reject(down);
    await settle();
    expect(state()).toBe("half-open");
    await clock.advance(1_000);
    await call(async () => "in");
    early[2]?.reject(down);
    await settle();
    expect(state()).toBe("closed");
    expect(calls.map((tracked) => tracked.state)).toEqual(["resolved", "rejected", "rejected"]);
  });
});

describe("the registry", () => {
  test("rejects conflicting definitions of a service and reports both", async () => {
    const { breakers, ports, call } = setUp();
    await call(async () => 1);
    const other = { service: "mail", failures: 3, resetMs: 2_000, windowMs: 50 };
    await expect(breakers.run(other, async () => 1, { ports })).rejects.toMatchObject({
      code: "FailedPrecondition",
      details: { service: "mail" },
      message: mentioning("resetMs", 1_000, 2_000, "windowMs", 50),
    });
    // Spelling out a default does not make a different definition.
    await breakers.run({ service: "mail", failures: 3, resetMs: 1_000, maxResetMs: 10_000 }, async () => 1, { ports });
  });

  test("reports states and changes, even if a listener throws", async () => {
    const { breakers, clock, call, fail, lines } = setUp({ failures: 2 });
    const seen: BreakerStatus[] = [];
    breakers.onChange(() => {
      throw new Error("a mistake in a listener");
    });
    const end = breakers.onChange((status) => seen.push(status));
    await fail();
    expect(breakers.states()).toEqual([{ service: "mail", state: "closed", failures: 1 }]);
    await fail();
    await clock.advance(1_000);
    await call(async () => 1);
    end();
    await fail();
    await fail();
    expect(seen).toEqual([
      { service: "mail", state: "open", failures: 2 },
      { service: "mail", state: "half-open", failures: 2 },
      { service: "mail", state: "closed", failures: 0 },
    ]);
    expect(lines.length).toBe(4);
  });

  test("limits the number of services", async () => {
    const { breakers, ports } = setUp();
    for (let index = 0; index < maxServices; index++) {
      await breakers.run({ service: `service-${index}` }, async () => 1, { ports });
    }
    await expect(breakers.run({ service: "one more" }, async () => 1, { ports })).rejects.toMatchObject({
      code: "ResourceExhausted",
    });
    await expect(breakers.run({ service: "service-0" }, async () => 1, { ports })).resolves.toBe(1);
  });

  test("keeps services independent", async () => {
    const { breakers, ports, fail } = setUp({ failures: 1 });
    await fail();
    await expect(breakers.run({ service: "search" }, async () => "in", { ports })).resolves.toBe("in");
  });
});

const bad: [unknown, string][] = [
  [null, "b"],
  [{}, "b.service"],
  [{ service: "" }, "b.service"],
  [{ service: "s", failures: 0 }, "b.failures"],
  [{ service: "s", failures: 1.5 }, "b.failures"],
  [{ service: "s", failures: 1e9 }, "b.failures"],
  [{ service: "s", windowMs: 0 }, "b.windowMs"],
  [{ service: "s", resetMs: Number.NaN }, "b.resetMs"],
  [{ service: "s", maxResetMs: 1e12 }, "b.maxResetMs"],
  [{ service: "s", resetMs: 500, maxResetMs: 400 }, "b.maxResetMs"],
  [{ service: "s", failOn: true }, "b.failOn"],
];
test.each(bad)("checkBreaker rejects %j and names %s", (policy, field) => {
  expect(() => checkBreaker("b", policy)).toThrowError(
    expect.objectContaining({ code: "InvalidArgument", details: { field } }),
  );
});

/** A simple reference implementation of the circuit breaker, for the property test below. */
class ReferenceBreaker {
  state: "closed" | "open" | "half-open" = "closed";
  failureTimesMs: number[] = [];
  pauseMs: number;
  blockedUntilMs = 0;
  /** The IDs of the calls that started since the last state change. */
  current: Set<number> = new Set();
  latestProbe = -1;
  readonly policy: Required<Pick<BreakerPolicy, "failures" | "resetMs" | "maxResetMs">> & { windowMs?: number };

  constructor(policy: ReferenceBreaker["policy"]) {
    this.policy = policy;
    this.pauseMs = policy.resetMs;
  }

  enter(call: number, nowMs: number): boolean {
    if (this.state !== "closed") {
      if (nowMs < this.blockedUntilMs) return false;
      if (this.state === "open") this.become("half-open");
      this.latestProbe = call;
      this.blockedUntilMs = nowMs + this.policy.resetMs;
    }
    this.current.add(call);
    return true;
  }

  leave(call: number, outcome: "ok" | "down" | "stopped", nowMs: number): void {
    if (!this.current.delete(call)) return;
    const { failures, windowMs, maxResetMs, resetMs } = this.policy;
    if (this.state === "half-open") {
      if (outcome === "stopped" && call === this.latestProbe) this.blockedUntilMs = nowMs;
      if (outcome === "down") this.open(nowMs, Math.min(this.pauseMs * 2, maxResetMs));
      if (outcome === "ok") {
        this.failureTimesMs = [];
        this.pauseMs = resetMs;
        this.become("closed");
      }
      return;
    }
    if (outcome === "ok" && windowMs === undefined) this.failureTimesMs = [];
    if (outcome !== "down") return;
    this.failureTimesMs = [...this.failureTimesMs, nowMs].filter(
      (atMs) => windowMs === undefined || nowMs - atMs < windowMs,
    );
    if (this.failureTimesMs.length >= failures) this.open(nowMs, this.pauseMs);
  }

  open(nowMs: number, pauseMs: number): void {
    this.pauseMs = pauseMs;
    this.blockedUntilMs = nowMs + pauseMs;
    this.become("open");
  }

  become(state: ReferenceBreaker["state"]): void {
    this.state = state;
    this.current.clear();
  }
}

type Action =
  | { readonly kind: "call" }
  | { readonly kind: "end"; readonly which: number; readonly how: "ok" | "down" | "stopped" }
  | { readonly kind: "wait"; readonly ms: number };

const action: fc.Arbitrary<Action> = fc.oneof(
  { arbitrary: fc.constant({ kind: "call" } as const), weight: 4 },
  {
    arbitrary: fc.record({
      kind: fc.constant("end" as const),
      which: fc.nat(),
      how: fc.constantFrom("ok" as const, "down" as const, "down" as const, "stopped" as const),
    }),
    weight: 4,
  },
  { arbitrary: fc.record({ kind: fc.constant("wait" as const), ms: fc.integer({ min: 1, max: 250 }) }), weight: 2 },
);

const policies = fc.record(
  {
    failures: fc.integer({ min: 1, max: 3 }),
    resetMs: fc.constantFrom(50, 100),
    maxResetMs: fc.constantFrom(100, 300),
    windowMs: fc.constantFrom(60, 200),
  },
  { requiredKeys: ["failures", "resetMs", "maxResetMs"] },
);

test("matches the reference model, allows one probe at a time and always recovers", async () => {
  await fc.assert(
    fc.asyncProperty(policies, fc.array(action, { maxLength: 60, size: "max" }), async (policy, actions) => {
      const { breakers, clock, ports } = setUp();
      const model = new ReferenceBreaker(policy);
      const running = new Map<number, Deferred<string>>();
      const probes = new Map<number, number>();
      let callCount = 0;
      const start = (): boolean => {
        const work = deferred<string>();
        const number = callCount++;
        let called = false;
        const begin = () => {
          called = true;
          return work.promise;
        };
        breakers.run({ service: "s", ...policy }, begin, { ports }).catch(() => undefined);
        const nowMs = clock.monotonicMs();
        expect(called).toBe(model.enter(number, nowMs));
        if (!called) return false;
        running.set(number, work);
        if (breakers.states()[0]?.state === "half-open") {
          const others = [...probes].filter(([other, atMs]) => running.has(other) && nowMs - atMs < policy.resetMs);
          expect(others).toEqual([]);
          probes.set(number, nowMs);
        }
        return true;
      };
      const end = async (number: number, outcome: "ok" | "down" | "stopped") => {
        const work = running.get(number)!;
        running.delete(number);
        if (outcome === "ok") work.resolve("ok");
        else work.reject(outcome === "down" ? down : aborted);
        await settle();
        model.leave(number, outcome, clock.monotonicMs());
      };
      for (const step of actions) {
        if (step.kind === "wait") await clock.advance(step.ms);
        else if (step.kind === "call") start();
        else if (running.size > 0) await end([...running.keys()][step.which % running.size]!, step.how);
        const status = breakers.states()[0];
        if (status) expect(status).toEqual({ service: "s", state: model.state, failures: model.failureTimesMs.length });
      }
      // After the longest open period, one successful call closes the circuit even if others still hang.
      await clock.advance(policy.maxResetMs);
      expect(start()).toBe(true);
      await end(callCount - 1, "ok");
      expect(breakers.states()[0]?.state).toBe("closed");
    }),
    { numRuns: isLong ? 300 : 100 },
  );
});
