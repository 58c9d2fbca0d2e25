import fc from "fast-check";
import { describe, expect, test } from "vitest";
import { type Cache, type CachePolicy, checkCache, InMemoryCache } from "../../../../src/engine/policy/cache.ts";
import { type CacheScope, cachePrefix, getOrCompute } from "../../../../src/engine/policy/get-or-compute.ts";
import { isLong } from "../../../support/seed.ts";
import { deferred, settle, VirtualClock, virtualPorts, watched } from "./async-helpers.ts";

const bytes = (text: string) => new TextEncoder().encode(text);
const text = (value: Uint8Array | undefined) => value && new TextDecoder().decode(value);

describe("InMemoryCache", () => {
  type Step =
    | { readonly kind: "set"; readonly key: string; readonly size: number; readonly ttlMs: number | undefined }
    | { readonly kind: "get"; readonly key: string }
    | { readonly kind: "wait"; readonly ms: number }
    | { readonly kind: "clear"; readonly prefix: string };
  const key = fc.constantFrom("a1", "a2", "a3", "b1", "b2", "c1");
  const step: fc.Arbitrary<Step> = fc.oneof(
    fc.record({
      kind: fc.constant("set" as const),
      key,
      size: fc.integer({ min: 0, max: 40 }),
      ttlMs: fc.option(fc.integer({ min: 1, max: 100 }), { nil: undefined }),
    }),
    fc.record({ kind: fc.constant("get" as const), key }),
    fc.record({ kind: fc.constant("wait" as const), ms: fc.integer({ min: 1, max: 60 }) }),
    fc.record({ kind: fc.constant("clear" as const), prefix: fc.constantFrom("a", "b", "") }),
  );

  test("matches a reference LRU cache with expiry", async () => {
    const bounds = fc.record({
      maxEntries: fc.integer({ min: 1, max: 6 }),
      maxBytes: fc.integer({ min: 3, max: 120 }),
    });
    await fc.assert(
      fc.asyncProperty(bounds, fc.array(step, { maxLength: 60, size: "max" }), async (options, steps) => {
        const clock = new VirtualClock();
        const cache = new InMemoryCache({ ...options, clock });
        // The reference model is a list with the least recently used entry first.
        let model: { key: string; value: string; untilMs: number }[] = [];
        let written = 0;
        for (const action of steps) {
          const nowMs = clock.monotonicMs();
          if (action.kind === "wait") await clock.advance(action.ms);
          if (action.kind === "clear") {
            await cache.clear(action.prefix);
            model = model.filter((entry) => !entry.key.startsWith(action.prefix));
          }
          if (action.kind === "set") {
            const value = String(written++ % 10).repeat(action.size);
            await cache.set(action.key, bytes(value), action.ttlMs);
            model = model.filter((entry) => entry.key !== action.key);
            const untilMs = nowMs + (action.ttlMs ?? Number.POSITIVE_INFINITY);
            if (action.key.length + action.size <= options.maxBytes) model.push({ key: action.key, value, untilMs });
            const sum = () => model.reduce((total, entry) => total + entry.key.length + entry.value.length, 0);
            while (model.length > options.maxEntries || sum() > options.maxBytes) model.shift();
          }
          if (action.kind === "get") {
            const found = model.find((entry) => entry.key === action.key);
            const live = found && nowMs < found.untilMs ? found : undefined;
            expect(text(await cache.get(action.key))).toBe(live?.value);
            model = model.filter((entry) => entry !== found);
            if (live) model.push(live);
          }
        }
      }),
      { numRuns: isLong ? 300 : 100 },
    );
  });

  test("copies bytes on set and get", async () => {
    const cache = new InMemoryCache();
    const given = bytes("abc");
    await cache.set("k", given);
    given[0] = 0;
    const got = await cache.get("k");
    expect(text(got)).toBe("abc");
    got?.fill(0);
    expect(text(await cache.get("k"))).toBe("abc");
  });

  test.each([{ maxEntries: 0 }, { maxEntries: 1.5 }, { maxBytes: 0 }, { maxBytes: Number.NaN }])(
    "rejects %j and names the field",
    (options) => {
      const field = Object.keys(options)[0]!;
      expect(() => new InMemoryCache(options)).toThrowError(
        expect.objectContaining({ code: "InvalidArgument", details: { field } }),
      );
    },
  );
});

function setUp(cache?: Cache) {
  const { clock, ports, lines } = virtualPorts();
  const activeCache = cache ?? new InMemoryCache({ clock });
  const scope: CacheScope = {
    graph: "orders",
    version: "v1",
    node: "price",
    ports,
    cache: activeCache,
    encode: (input) => bytes(JSON.stringify(input)),
  };
  let computed = 0;
  const lookUp = async (input: unknown, policy: CachePolicy = {}, overrides: Partial<CacheScope> = {}) =>
    text(
      await getOrCompute(policy, input, { ...scope, ...overrides }, async () => {
        computed++;
        return bytes(`result ${computed}`);
      }),
    );
  return { clock, lines, scope, lookUp, computed: () => computed };
}

describe("getOrCompute", () => {
  test("computes once for equal inputs until the TTL expires", async () => {
    const { clock, lookUp } = setUp();
    const policy = { ttl: 60 };
    expect(await lookUp({ id: 1 }, policy)).toBe("result 1");
    await clock.advance(59_999);
    expect(await lookUp({ id: 1 }, policy)).toBe("result 1");
    await clock.advance(1);
    expect(await lookUp({ id: 1 }, policy)).toBe("result 2");
  });

  test("never expires an entry without a TTL", async () => {
    for (const policy of [{}, { ttl: Number.POSITIVE_INFINITY }]) {
      const { clock, lookUp } = setUp();
      await lookUp(1, policy);
      await clock.advance(1e12);
      expect(await lookUp(1, policy)).toBe("result 1");
    }
  });

  test("has no key collisions between inputs, nodes, versions and graphs", async () => {
    const { lookUp } = setUp();
    const names = ["a", "b", 'a","b', "[", ""];
    const observed = new Set<string | undefined>();
    let lookups = 0;
    for (const graph of names)
      for (const version of names)
        for (const node of names)
          for (const input of [1, "1", "a", [["a"]], '"a"']) {
            lookups++;
            observed.add(await lookUp(input, {}, { graph, version, node }));
          }
    expect(observed.size).toBe(lookups);
  });

  test("separates result formats and regions, whatever keyFunc returns", async () => {
    const { lookUp } = setUp();
    const scopes = [{}, { format: "a" }, { format: "b" }, { regions: ["a"] }, { format: "a", regions: ["a"] }];
    const keys = ["k", "@k", '@"a"k', '@["a"]k', '@"a"@["a"]k'];
    const observed = new Set<string | undefined>();
    for (const scope of scopes) for (const key of keys) observed.add(await lookUp(1, { keyFunc: () => key }, scope));
    expect(observed.size).toBe(scopes.length * keys.length);
  });

  test("calls keyFunc with [input], as LangGraph.js does, and keys by its result", async () => {
    const { lookUp } = setUp();
    const observed: unknown[] = [];
    const keyFunc = (args: readonly unknown[]) => {
      observed.push(args);
      return (args[0] as { id: string }).id;
    };
    expect(await lookUp({ id: "x", at: 1 }, { keyFunc })).toBe("result 1");
    expect(await lookUp({ id: "x", at: 2 }, { keyFunc })).toBe("result 1");
    expect(await lookUp({ id: "y", at: 2 }, { keyFunc })).toBe("result 2");
    expect(observed[0]).toEqual([{ id: "x", at: 1 }]);
  });

  test("rejects a non-string key and rethrows a keyFunc error", async () => {
    const { lookUp, computed } = setUp();
    const none = { keyFunc: () => undefined as unknown as string };
    await expect(lookUp(1, none)).rejects.toMatchObject({
      code: "InvalidArgument",
      details: { field: "cachePolicy.keyFunc" },
    });
    const late = { keyFunc: (async () => Promise.reject(new Error("too late"))) as unknown as () => string };
    await expect(lookUp("x", late)).rejects.toMatchObject({ code: "InvalidArgument" });
    const error = new Error("a mistake in keyFunc");
    const throws = {
      keyFunc: () => {
        throw error;
      },
    };
    await expect(lookUp(1, throws)).rejects.toBe(error);
    expect(computed()).toBe(0);
  });

  test("does not cache failures", async () => {
    const { lookUp, scope } = setUp();
    const error = new Error("failed");
    await expect(getOrCompute({}, 1, scope, () => Promise.reject(error))).rejects.toBe(error);
    expect(await lookUp(1)).toBe("result 1");
  });

  test("cachePrefix clears exactly one node, version or graph", async () => {
    const cache = new InMemoryCache();
    const { lookUp } = setUp(cache);
    const scopes = [
      { graph: "a", version: "1", node: "x" },
      { graph: "a", version: "1", node: "xy" },
      { graph: "a", version: "12", node: "x" },
      { graph: "ab", version: "1", node: "x" },
    ];
    const cachedResults = async () => {
      const before = await Promise.all(scopes.map((overrides) => lookUp(1, {}, overrides)));
      return before.map((result) => Number(result?.slice(7)));
    };
    expect(await cachedResults()).toEqual([1, 2, 3, 4]);
    await cache.clear(cachePrefix("a", "1", "x"));
    expect(await cachedResults()).toEqual([5, 2, 3, 4]);
    await cache.clear(cachePrefix("a", "1"));
    expect(await cachedResults()).toEqual([6, 7, 3, 4]);
    await cache.clear(cachePrefix("a"));
    expect(await cachedResults()).toEqual([8, 9, 10, 4]);
    await cache.clear();
    expect(await cachedResults()).toEqual([11, 12, 13, 14]);
  });
});

describe("a failing cache", () => {
  const down = new Error("redis is unreachable: secret");
  const broken: [string, Cache][] = [
    [
      "rejects",
      { get: () => Promise.reject(down), set: () => Promise.reject(down), clear: () => Promise.reject(down) },
    ],
    ["throws", { get: throwing, set: throwing, clear: throwing }],
  ];
  function throwing(): never {
    throw down;
  }

  test.each(broken)("that %s counts as a miss and is logged without the error message", async (_how, cache) => {
    const { lookUp, lines, clock } = setUp(cache);
    expect(await lookUp(1)).toBe("result 1");
    expect(await lookUp(1)).toBe("result 2");
    expect(lines.map(({ level }) => level)).toEqual(["warn", "warn", "warn", "warn"]);
    expect(JSON.stringify(lines)).not.toContain("secret");
    expect(clock.pending).toBe(0);
  });

  test("that hangs times out", async () => {
    const hanging = () => new Promise<never>(() => {});
    const { lookUp, clock, computed } = setUp({ get: hanging, set: hanging, clear: hanging });
    const observed = watched(lookUp(1));
    await clock.advance(2_000);
    expect(computed()).toBe(1);
    await clock.advance(2_000);
    expect(observed.value).toBe("result 1");
    expect(clock.pending).toBe(0);
  });
});

describe("concurrent calls with equal inputs", () => {
  function setUpConcurrent() {
    const { scope, clock } = setUp();
    const computations: ReturnType<typeof deferred<Uint8Array>>[] = [];
    const compute = () => {
      const work = deferred<Uint8Array>();
      computations.push(work);
      return work.promise;
    };
    const lookUp = (signal?: AbortSignal) =>
      watched(getOrCompute({}, 1, signal ? { ...scope, signal } : scope, compute));
    return { computations, lookUp, clock };
  }

  test("share one computation", async () => {
    const { computations, lookUp } = setUpConcurrent();
    const callers = Array.from({ length: 50 }, () => lookUp());
    await settle();
    expect(computations.length).toBe(1);
    computations[0]?.resolve(bytes("shared"));
    await settle();
    expect(new Set(callers.map(({ state, value }) => `${state} ${text(value)}`))).toEqual(new Set(["resolved shared"]));
    expect(computations.length).toBe(1);
  });

  test("hand the computation to a waiter if its owner is cancelled", async () => {
    const { computations, lookUp } = setUpConcurrent();
    const controllers = Array.from({ length: 4 }, () => new AbortController());
    const callers = controllers.map(({ signal }) => lookUp(signal));
    await settle();
    for (let leader = 0; leader < 3; leader++) {
      // The cancelled computation never settles.
      controllers[leader]?.abort(new Error(`stop ${leader}`));
      await settle();
      expect(callers[leader]).toMatchObject({ state: "rejected", reason: { message: `stop ${leader}` } });
      expect(computations.length).toBe(leader + 2);
    }
    computations[3]?.resolve(bytes("of the last"));
    await settle();
    expect(text(callers[3]?.value)).toBe("of the last");
  });

  test("are unaffected if a waiter is cancelled", async () => {
    const { computations, lookUp } = setUpConcurrent();
    const stop = new AbortController();
    const [first, second, third] = [lookUp(), lookUp(stop.signal), lookUp()];
    await settle();
    stop.abort(new Error("stop"));
    await settle();
    expect([first?.state, second?.state, third?.state]).toEqual(["pending", "rejected", "pending"]);
    computations[0]?.resolve(bytes("shared"));
    await settle();
    expect([text(first?.value), text(third?.value), computations.length]).toEqual(["shared", "shared", 1]);
  });

  test("do not share errors, which may contain another run's data", async () => {
    const { computations, lookUp } = setUpConcurrent();
    const callers = [lookUp(), lookUp(), lookUp()];
    await settle();
    computations[0]?.reject(new Error("of the first run"));
    await settle();
    expect(callers.map(({ state }) => state)).toEqual(["rejected", "pending", "pending"]);
    expect(computations.length).toBe(3);
    computations[1]?.resolve(bytes("second"));
    computations[2]?.resolve(bytes("third"));
    await settle();
    expect(callers.slice(1).map(({ value }) => text(value))).toEqual(["second", "third"]);
  });

  test("start nothing for an already aborted signal", async () => {
    const { computations, lookUp } = setUpConcurrent();
    const stop = new AbortController();
    stop.abort(new Error("stop"));
    const observed = lookUp(stop.signal);
    await settle();
    expect([observed.state, computations.length]).toEqual(["rejected", 0]);
  });

  test("all settle under any order of calls, results and cancellations", async () => {
    type Move = { readonly kind: "lookUp" | "stop" | "resolve" | "reject"; readonly which: number };
    const move: fc.Arbitrary<Move> = fc.record({
      kind: fc.constantFrom("lookUp", "lookUp", "stop", "resolve", "reject"),
      which: fc.nat(),
    });
    await fc.assert(
      fc.asyncProperty(fc.array(move, { maxLength: 25, size: "max" }), async (moves) => {
        const { computations, lookUp, clock } = setUpConcurrent();
        const controllers: AbortController[] = [];
        const callers: ReturnType<typeof lookUp>[] = [];
        for (const { kind, which } of moves) {
          if (kind === "lookUp") {
            const stop = new AbortController();
            controllers.push(stop);
            callers.push(lookUp(stop.signal));
          } else if (kind === "stop") controllers[which % controllers.length]?.abort(new Error("stop"));
          else if (computations.length > 0) {
            const work = computations[which % computations.length]!;
            if (kind === "resolve") work.resolve(bytes("done"));
            else work.reject(new Error("failed"));
          }
          await settle();
        }
        for (let end = 0; end < computations.length; end++) {
          computations[end]?.resolve(bytes("done"));
          await settle();
        }
        expect(callers.filter(({ state }) => state === "pending")).toEqual([]);
        expect(clock.pending).toBe(0);
        controllers.forEach(({ signal }, index) => {
          const { state, value, reason } = callers[index]!;
          if (state === "resolved") expect(text(value)).toBe("done");
          else expect(signal.aborted || (reason as Error).message === "failed").toBe(true);
        });
      }),
      { numRuns: 200 },
    );
  });
});

test.each([
  [null, "c"],
  ["yes", "c"],
  [{ keyFunc: "id" }, "c.keyFunc"],
  [{ ttl: 0 }, "c.ttl"],
  [{ ttl: Number.NaN }, "c.ttl"],
  [{ ttl: "60" }, "c.ttl"],
])("checkCache rejects %j and names %s", (policy, field) => {
  expect(() => checkCache("c", policy)).toThrowError(
    expect.objectContaining({ code: "InvalidArgument", details: { field } }),
  );
});
