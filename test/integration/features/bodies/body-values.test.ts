import { randomUUID } from "node:crypto";
import { format, inspect } from "node:util";
import { afterEach, describe, expect, test, vi } from "vitest";
import { Command, MemorySaver, repeatable, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { decodeBody } from "../../../../src/storage/checkpoint/format/checkpoint-body.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { hourMs, Site } from "../../../support/simulation/site.ts";

type Body = (ctx: WorkflowContext<string>, input: string) => unknown;

const define = (body: Body, options: object = {}) =>
  workflow({ name: "flow", ...options }, (input: string, ctx) => body(ctx, input));
const run = async (body: Body) => await (await inApp({ flow: define(body) })).graphs.flow.invoke("", { threadId: "t" });
const readAll = () => [
  Date.now(),
  Date.parse(new Date().toISOString()),
  Date(),
  Math.random(),
  crypto.randomUUID(),
  randomUUID(),
];

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

test("every replay reads the same values after each kind of outcome, also across a deploy", async () => {
  const site = new Site();
  const reads = new Map<string, unknown[][]>();
  const read = (place: string) => reads.set(place, [...(reads.get(place) ?? []), readAll()]);
  const work = (ms: number) => () => sleep(site.ports.timers, ms);
  const child = workflow("child", work(5));
  const inner = workflow("inner", async (_: unknown, ctx) => {
    read("subgraph's start");
    await ctx.sleep(hourMs);
  });
  const flow = define(async (ctx) => {
    read("start");
    await Promise.all([30, 10].map((ms) => ctx.task({ name: "a", id: `${ms}` }, work(ms)).then(() => read(`${ms}`))));
    await ctx.task("fail", () => work(5)().then(() => Promise.reject(new Error("no")))).catch(() => read("failure"));
    await ctx.sleep(50).then(() => read("short sleep"));
    await ctx.invoke(inner, null).then(() => read("subgraph"));
    await ctx.runChild(child, null).then(() => read("child"));
    await ctx.waitForSignal("go").then(() => read("signal"));
    ctx.interrupt("ok?", { timeoutMs: hourMs, onTimeout: "late" });
    read("timeout");
    ctx.interrupt("sure?");
    read("answer");
    await ctx.sleep(hourMs);
  });
  await site.deploy({ flow, child });
  await site.submit("r");
  await site.ports.advance(2 * hourMs);
  await site.signal("r", "go");
  await site.ports.advance(2 * hourMs);
  await site.deploy({ flow, child });
  const answeredMs = site.ports.clock.wallMs();
  const { interrupts } = await site.get("r");
  await site.act(site.run("r").answer(interrupts[0]!.id, "yes"));
  await site.act(site.run("r").result());

  for (const [place, [first, ...others]] of reads)
    expect(others, place).toEqual([first, ...others.slice(1).fill(first!)]);
  const firsts = [...reads.values()].map(([first]) => first!);
  const times = firsts.map(([nowMs]) => nowMs as number);
  expect(times).toEqual(times.toSorted());
  expect(new Set(times).size).toBe(reads.size - 1);
  expect(times.at(-1)! - answeredMs).toSatisfy((ms: number) => ms >= 0 && ms < 1_000);
  expect(new Set(firsts.flatMap((values) => values.slice(3))).size).toBe(3 * reads.size);
});

test("runs and rounds draw different, well-formed values, and a sampler shifts no UUID", async () => {
  let executionCount = 0;
  const drawn: string[] = [];
  const flow = define(async (ctx, round) => {
    if (executionCount++ % 2 === 0) Math.random();
    drawn.push(crypto.randomUUID());
    await pauseBriefly(ctx);
    return round === "first" ? ctx.continueAsNew("second") : Array.from({ length: 2_000 }, Math.random);
  });
  const app = await inApp({ flow });
  await app.graphs.flow.invoke("first", { threadId: "a" });
  const numbers = (await app.graphs.flow.invoke("first", { threadId: "b" })) as number[];

  expect(drawn).toEqual([...new Set(drawn)].flatMap((uuid) => [uuid, uuid]));
  expect(drawn).toHaveLength(8);
  for (const uuid of drawn) expect(uuid).toMatch(/^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/);
  const deciles = Object.groupBy(numbers, (number) => Math.floor(number * 10));
  expect(Object.keys(deciles).join("")).toBe("0123456789");
  for (const decile of Object.values(deciles)) expect(decile!.length).toBeGreaterThan(100);
});

test("a fork starts with new values, unless it takes over tasks or an answer", async () => {
  const ports = virtualPorts();
  const flow = define((ctx) => {
    const read = [Date.now(), crypto.randomUUID()];
    ctx.interrupt(read);
    return read;
  });
  const { graphs, runs } = await inApp({ flow }, undefined, ports);
  const answer = (threadId: string, from = {}) =>
    ports.settle(graphs.flow.invoke(new Command({ resume: true }), { threadId, ...from })) as Promise<unknown[]>;
  await ports.settle(graphs.flow.invoke("", { threadId: "t" }));
  const { checkpointId } = (await runs.getState({ threadId: "t" }))!;
  await ports.advance(hourMs);
  await ports.settle(runs.fork({ threadId: "t", newThreadId: "copy", keepProgress: true }));
  await ports.settle(runs.fork({ threadId: "t", newThreadId: "fork" }));
  const source = await answer("t");
  expect([await answer("copy"), await answer("t", { checkpointId })]).toEqual([source, source]);

  await ports.settle(graphs.flow.invoke(null, { threadId: "fork" }));
  await ports.settle(graphs.flow.invoke(null, { threadId: "t", checkpointId }));
  const forks = [await answer("fork"), await answer("t")];
  expect(new Set([source, ...forks].map(([, uuid]) => uuid)).size).toBe(3);
  for (const [nowMs] of forks) expect(nowMs).toBeGreaterThanOrEqual((source[0] as number) + hourMs);
});

test.each([
  ["a UUID", () => crypto.randomUUID()],
  ["the time", () => Date.now()],
])("a limiter's next job that reads %s after a failure gets the same value in the retry", async (_, read) => {
  const ports = virtualPorts();
  let attemptCount = 0;
  const charge = async () => {
    await sleep(ports.timers, 10);
    if (++attemptCount === 1) throw new Error("outage");
  };
  const body: Body = (ctx) => {
    const charged = ctx.task("charge", charge).then(() => ctx.task("receipt", () => "sent"));
    const mail = async () => {
      const code = read();
      return [code, await ctx.task({ name: "mail", id: "a" }, () => code)];
    };
    // A limiter starts its next job when the last one settles.
    return Promise.all([charged.then(mail, mail), charged]);
  };
  const retryPolicy = { maxAttempts: 2, initialInterval: 5, logWarning: false, retryOn: () => true };
  const { graphs } = await inApp({ flow: define(body, { retryPolicy }) }, undefined, ports);
  const [[kept, mailed]] = (await ports.settle(graphs.flow.invoke("", { threadId: "t" }))) as [unknown[]];
  expect(attemptCount).toBe(2);
  expect(mailed).toBe(kept);
});

test("a wait for the rest of a deadline that has passed ends at once", async () => {
  const ports = virtualPorts();
  const flow = define(async (ctx) => {
    const deadlineMs = Date.now() + 1_000;
    await ctx.sleep(hourMs);
    await ctx.sleep(deadlineMs - Date.now());
    const signal = await ctx.waitForSignal("go", { timeoutMs: deadlineMs - Date.now() });
    const answer = ctx.interrupt("ok?", { timeoutMs: deadlineMs - Date.now(), onTimeout: "late" });
    return [signal ?? "none", answer, Math.round((Date.now() - deadlineMs) / hourMs)];
  });
  const app = await inApp({ flow }, undefined, ports);
  const run = await ports.settle(app.graphs.flow.submit(""));
  await ports.advance(2 * hourMs);
  expect(await ports.settle(run.result())).toEqual(["none", "late", 1]);
});

describe("the start time is when the body first executes", () => {
  const measure = async (options: object, submit: (site: Site) => Promise<void>) => {
    const site = new Site();
    const lags: number[] = [];
    const flow = define(async (ctx) => {
      const startMs = Date.now();
      const firstTaskMs = await ctx.task("now", () => site.ports.clock.wallMs());
      await ctx.task("work", () => sleep(site.ports.timers, 60_000));
      await ctx.sleep(hourMs);
      lags.push(firstTaskMs - startMs);
    }, options);
    await site.deploy({ flow });
    await submit(site);
    await site.ports.advance(5 * hourMs);
    return lags.map((ms) => Math.round(ms / 1_000));
  };

  test("after a delayed start", async () => {
    expect(await measure({}, (site) => site.submit("r", "", { delayMs: hourMs }))).toEqual([0]);
  });

  test("after a wait in line", async () => {
    const submit = async (site: Site) => {
      for (const id of ["a", "b"]) await site.submit(id);
      for (const id of ["c", "d"]) await site.submit(id, "", { delayMs: 5_000 });
    };
    expect(await measure({ concurrency: 1 }, submit)).toEqual([0, 0, 0, 0]);
  });
});

test("a loop that spins until the clock moves comes to an end", async () => {
  const spin = () => {
    const startMs = Date.now();
    while (Date.now() < startMs + 3);
    return Date.now() - startMs;
  };
  expect(await run(spin)).toBe(3);
});

test("no reader of a run gets the seed", async () => {
  const saver = new MemorySaver();
  const app = await inApp({ flow: define((ctx) => ctx.interrupt(crypto.randomUUID())) }, saver);
  const thread = { threadId: "t" };
  const seen: unknown[] = [];
  for await (const event of app.graphs.flow.stream("", { ...thread, streamMode: "debug" })) seen.push(event);
  const { seed } = decodeBody((await saver.get("t", ""))!.checkpoint).bodyStart!;
  for await (const state of app.graphs.flow.getStateHistory(thread)) seen.push(state);
  seen.push(await app.runs.getState(thread), await app.runs.list({}));
  expect(inspect(seen, { depth: null })).not.toContain(seed);
});

describe("the real values apply", () => {
  const places: Record<string, (ctx: WorkflowContext<string>, read: () => unknown[]) => unknown> = {
    "in a task": (ctx, read) => ctx.task("read", read),
    "in repeatable": (_, read) => repeatable(read),
  };

  test.each(Object.entries(places))("%s", async (_name, place) => {
    const ports = virtualPorts();
    const flow = define(async (ctx) => [readAll(), await place(ctx, readAll)]);
    const app = await inApp({ flow }, undefined, ports);
    const beforeMs = Date.now();
    const [own, real] = (await app.graphs.flow.invoke("", { threadId: "t" })) as number[][];
    expect(own![0]).toBe(ports.clock.wallMs());
    expect(real![0]! - beforeMs).toSatisfy((ms: number) => ms >= 0 && ms < hourMs);
  });

  test("in the library's own code", async () => {
    const drawn = new Set<number>();
    const lagsMs: number[] = [];
    await run(async (ctx) => {
      drawn.add(ctx.ports.random.next());
      lagsMs.push(ctx.ports.clock.wallMs() - Date.now());
      await pauseBriefly(ctx, 50);
    });
    expect(drawn.size).toBe(2);
    expect(lagsMs[1]).toBeGreaterThanOrEqual(49);
  });
});

describe("the host does not notice", () => {
  const savedDate = Date;
  const describeDate = () => {
    class Moment extends Date {}
    const [date, moment] = [new Date(0), new Moment()];
    const identities = [
      date.constructor === Date,
      moment.constructor === Moment,
      Date.prototype === savedDate.prototype,
    ];
    const kinds = [date instanceof Date, date instanceof savedDate, moment instanceof Date, moment instanceof Moment];
    return [
      identities,
      kinds,
      Date.name,
      Date.length,
      Math.random.name,
      Date.UTC(1971),
      inspect(date),
      format("%s", date),
      [`${date}`, Date.prototype.toString.call(date)],
      structuredClone(date),
    ];
  };
  const unpatched = describeDate();

  test("any other behaviour of Date, nor another class outside a body", async () => {
    const seen: unknown[] = [];
    const isSameInTask = await run((ctx) => {
      seen.push(describeDate());
      return ctx.task("compare", () => Date === savedDate);
    });
    expect([...seen, describeDate()]).toEqual([unpatched, unpatched]);
    expect([isSameInTask, Date === savedDate]).toEqual([true, true]);
  });

  test("with fake timers, before and after a patch", async () => {
    const flow = define((ctx) => [Date.parse(new Date().toISOString()), ctx.interrupt("ok?"), Date.now()], {
      checkpointer: new MemorySaver(),
    });
    for (const threadId of ["a", "b"]) {
      vi.useFakeTimers({ now: 5_000, toFake: ["Date", "setTimeout", "clearTimeout"] });
      await flow.invoke("", { threadId });
      vi.advanceTimersByTime(1_000);
      expect([Date.now(), Date.parse(new Date().toISOString())]).toEqual([6_000, 6_000]);
      expect(await flow.invoke(new Command({ resume: "yes" }), { threadId })).toEqual([5_000, "yes", 6_000]);
      vi.useRealTimers();
      expect(Date).toBe(savedDate);
      await run(() => 1);
    }
  });

  test("with spies, which also apply in a body", async () => {
    await run(() => 1);
    vi.spyOn(Math, "random").mockReturnValue(0.25);
    vi.spyOn(crypto, "randomUUID").mockReturnValue("1-2-3-4-5");
    vi.spyOn(globalThis, "fetch").mockResolvedValue(new Response("mocked"));
    const body: Body = async (ctx) => [
      Math.random(),
      crypto.randomUUID(),
      await ctx.task("get", () => fetch("/").then((response) => response.text())),
    ];
    expect(await run(body)).toEqual([0.25, "1-2-3-4-5", "mocked"]);
    expect(fetch).toHaveBeenCalledOnce();
  });

  test("that many bodies have run", async () => {
    await run(() => 1);
    const patched = [fetch, Math.random, crypto.randomUUID];
    await run(() => 1);
    expect([fetch, Math.random, crypto.randomUUID]).toEqual(patched);
  });
});
