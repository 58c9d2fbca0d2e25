/** `app.checkDeploy()` and the `checkDeploy` of tests. */
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { createApp } from "../../../../adapters/app/mod.ts";
import {
  Agent,
  Annotation,
  MemorySaver,
  type NodeRunContext,
  raceWaits,
  START,
  StateGraph,
  task,
  tool,
  workflow,
} from "../../../../src/mod.ts";
import { checkCrashes, checkDeploy, scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { hourMs, Site } from "../../../support/simulation/site.ts";

type Body = (ctx: NodeRunContext, input: string) => unknown;

const flow = (body: Body, options: object = {}) => ({
  flow: workflow({ name: "flow", ...options }, (input: string, ctx) => body(ctx, input)),
});
const oneNode = (name: string, body: Body, options: object = {}) =>
  new StateGraph({ out: Annotation<unknown>() })
    .addNode(name, async (_, ctx) => ({ out: await body(ctx, "") }))
    .addEdge(START, name)
    .compile({ name: "flow", ...options });
const wait: Body = (ctx) => ctx.waitForSignal("go");

/** Returns a site on which one run of this code waits. */
async function siteWith(graphs: Record<string, object>, input: unknown = {}, options: object = {}): Promise<Site> {
  const site = new Site();
  await site.deploy(graphs);
  await site.submit("r", input, options);
  return site;
}

describe("app.checkDeploy", () => {
  test("passes a new task that addedTasks lists", async () => {
    const site = await siteWith(flow(wait));
    const audited: Body = (ctx) => ctx.task("audit", () => {}).then(() => wait(ctx, ""));
    expect(await site.check(flow(audited))).toMatchObject({ ok: false });
    expect(await site.check(flow(audited, { addedTasks: ["audit"] }))).toMatchObject({ ok: true });
  });

  test("names the workflow of a new ctx.submit, so that listing it hides no rename", async () => {
    const jobs = Object.fromEntries(["receipt", "send", "crm"].map((name) => [name, workflow(name, () => 1)]));
    const define = (names: string[], addedTasks: string[] = []) => {
      const body: Body = async (ctx) => {
        for (const name of names) await ctx.submit(jobs[name]!, "");
        await wait(ctx, "");
      };
      return { ...flow(body, { addedTasks }), ...jobs };
    };
    const site = await siteWith(define(["receipt"]));
    expect((await site.check(define(["receipt", "crm"]))).groups).toMatchObject([{ cause: 'new submit of "crm"' }]);
    expect(await site.check(define(["receipt", "crm"], ["crm"]))).toMatchObject({ ok: true });
    expect(await site.check(define(["send", "crm"], ["crm"]))).toMatchObject({ ok: false });
  });

  test("passes tasks that were still queued when another branch asked a question", async () => {
    const define = (name: string) =>
      flow((ctx) => {
        const loads = [1, 2, 3, 4].map((id) => ctx.task({ name, id, concurrency: 1 }, () => id));
        return Promise.all([...loads, loads[0]!.then(() => ctx.interrupt("ok?"))]);
      });
    const site = await siteWith(define("load"));
    expect(await site.check(define("load"))).toMatchObject({ ok: true });
    expect(await site.check(define("fetch"))).toMatchObject({ ok: false });
  });

  test("groups runs by cause, leaves out ended ones, executes no task and writes nothing", async () => {
    const site = new Site();
    const define = (charge: string) =>
      flow(async (ctx, id) => {
        if (id.startsWith("late")) await site.task(ctx, charge);
        if (id === "nested") await ctx.task("review", () => ctx.interrupt("ok?"));
        if (id === "memory")
          await ctx.store.put(["visits"], "last", { charge }).catch(() => ctx.task("report", () => {}));
        await (id === "asked" ? ctx.interrupt("ok?") : ctx.waitForSignal("go"));
      });
    await site.deploy(define("charge"));
    for (const id of [
      "early",
      "late1",
      "late2",
      "late3",
      "late4",
      "late-ended",
      "late-cancelled",
      "asked",
      "nested",
      "memory",
    ])
      await site.submit(id);
    await site.signal("late-ended", "go");
    for (const id of ["late-cancelled", "asked"]) await site.act(site.run(id).cancel());
    await site.stop();
    site.effects.length = 0;
    const methods = new Set<string>();
    const store = new Proxy(site.options.store as MemorySaver, {
      get(saver, name) {
        const member: unknown = Reflect.get(saver, name);
        if (typeof member !== "function") return member;
        return (...args: unknown[]) => methods.add(String(name)) && member.apply(saver, args);
      },
    });
    expect(await site.check(define("bill"), {}, { store })).toMatchObject({
      ok: false,
      runs: 7,
      unchecked: 1,
      groups: expect.arrayContaining([
        expect.objectContaining({
          cause: 'new task "bill"',
          ok: false,
          count: 4,
          examples: ["late1", "late2", "late3"],
        }),
        expect.objectContaining({ cause: "same wait", ok: true, examples: ["early", "memory"] }),
        expect.objectContaining({ cause: 'waits inside task "review"', ok: true }),
      ]),
    });
    expect(site.effects).toEqual([]);
    expect([...methods].filter((name) => !/^(get|head|list|identity|namespaces)/.test(name))).toEqual([]);
  });

  test("stops at a node's write to ctx.store", async () => {
    const node = oneNode("remember", async (ctx) => {
      await ctx.task("load", () => 1);
      await ctx.store.put(["visits"], "last", {}).catch(() => ctx.task("report", () => {}));
      await wait(ctx, "");
    });
    const site = await siteWith({ flow: node });
    expect(await site.findings({ flow: node })).toEqual(["unchecked 1: writes outside a task"]);
  });

  const steps =
    (list: string): Body =>
    async (ctx) => {
      for (const step of list.split(" ")) {
        if (step === "throw") throw new TypeError("The customer ada@example.com");
        if (step === "hang") await new Promise(() => {});
        else if (step === "go" || step === "stop") await ctx.waitForSignal(step);
        else if (step.endsWith("?")) ctx.interrupt(step);
        else await ctx.task(step, () => step);
      }
    };
  test.each([
    ["a b go", "b a go c", "continues 1: same wait"],
    ["a b go", "b go", "continues 1: same wait"],
    ["a go", "a stop go", 'new-call 1: new wait for signal "stop"'],
    ["a go", "a", 'skips 1: misses wait for signal "go"'],
    ["a a go a", "a go a", 'skips 1: removed call of "a"'],
    ["pay?", "refund?", "skips 1: changed question"],
    ["a go", "a throw", "refused 1: throws TypeError"],
    ["a go", "hang", "refused 1: too slow"],
  ])('finds that "%s", changed to "%s", %s', async (before, after, finding) => {
    const site = await siteWith(flow(steps(before)));
    expect(await site.findings(flow(steps(after)))).toEqual([finding]);
    expect(JSON.stringify(await site.check(flow(steps(after))))).not.toMatch(/ada@|pay\?|refund\?/);
  });

  test("continues past an allowed task, so that it hides nothing", async () => {
    const define = (release: number) =>
      flow(async (ctx) => {
        const tracked = release > 1 ? await ctx.task("track", () => ({ id: 1 })) : undefined;
        if (release === 4) void tracked!.id;
        await raceWaits(ctx, { paid: { signal: "paid" }, ...(release === 3 && { void: { signal: "void" } }) });
      });
    const site = await siteWith(define(1));
    const allow = ['new task "track"'];
    expect((await site.check(define(2), { allow })).ok).toBe(true);
    expect(await site.findings(define(3), { allow })).toContain("refused 1: replay-race-changed");
    expect(await site.findings(define(4), { allow })).toContain("unchecked 1: needs an allowed call's result");
  });

  test("replays nodes with stored calls, also in subgraphs, and checks graph, node and migration", async () => {
    const nested = (inner: object, options: object = {}) => ({
      flow: new StateGraph({ out: Annotation<unknown>() })
        .addNode("outer", inner as never)
        .addEdge(START, "outer")
        .compile({ name: "flow", ...options }),
    });
    const site = await siteWith(nested(oneNode("ask", steps("a pay?"))));
    const migrate = () => undefined as never;
    for (const [graphs, finding] of [
      [nested(oneNode("ask", steps("a pay?"))), "continues 1: same wait"],
      [nested(oneNode("ask", steps("b pay?"))), 'new-call 1: new task "b"'],
      [nested(oneNode("other", steps("a pay?"))), 'gone 1: no node "ask"'],
      [nested(oneNode("ask", steps("a pay?")), { version: "2", migrate }), "refused 1: migrate fails"],
      [{ flow: oneNode("other", wait) }, 'gone 1: no node "outer"'],
      [{ other: workflow("other", () => 1) }, 'gone 1: no workflow or graph "flow"'],
    ] as const)
      expect(await site.findings(graphs)).toEqual([finding]);
  });

  test("reports a run that could not move to the new version", async () => {
    const site = await siteWith(flow(wait));
    expect((await site.check(flow(wait, { versionSalt: "2" }))).groups).toMatchObject([
      { verdict: "gone", effect: expect.stringContaining("versionSalt") },
    ]);
    expect(await site.findings(flow(wait, { version: "2" }))).toEqual(["continues 1: same wait"]);
  });

  test.each([
    ["a wait that follows no stored call", {}, {}, 'unchecked 1: no stored call in "ask"'],
    ["a breakpoint", { interruptBefore: ["ask"] }, {}, "continues 1: same wait"],
    ["a delayed start", {}, { delayMs: hourMs }, "continues 1: same wait"],
  ])("runs no node at %s", async (_, compileOptions, runOptions, finding) => {
    const site = await siteWith({ flow: oneNode("ask", wait, compileOptions) }, {}, runOptions);
    const graphs = { flow: oneNode("ask", () => site.effects.push("body"), compileOptions) };
    expect([await site.findings(graphs), site.effects]).toEqual([[finding], []]);
  });

  test("replays up to a paused retry, and executes no attempt", async () => {
    let attempts = 0;
    const define = (name: string) =>
      flow((ctx) =>
        ctx.task({ name, retryPolicy: { initialInterval: 60_000, pause: true } }, () =>
          Promise.reject(new Error(`Outage ${++attempts}`)),
        ),
      );
    const site = await siteWith(define("poll"));
    await site.stop();
    await site.ports.advance(hourMs);
    expect(await site.findings(define("poll"))).toEqual(["continues 1: same wait"]);
    expect([await site.findings(define("fetch")), attempts]).toEqual([['new-call 1: new task "fetch"'], 1]);
  });

  test("checks each child as a run of its own, and selects graphs", async () => {
    const define = (ids: string[], name: string) => {
      const child = workflow("child", (id: string, ctx) => steps(`${name} ${id}`)(ctx, id));
      return { child, ...flow((ctx) => Promise.all(ids.map((id) => ctx.runChild(child, id, { id })))) };
    };
    const site = await siteWith(define(["go", "ok?"], "pack"));
    await site.ports.advance(hourMs);
    expect(await site.findings(define(["go", "ok?"], "wrap"))).toEqual([
      "continues 1: same wait",
      'new-call 2: new task "wrap"',
    ]);
    expect(await site.findings(define(["go", "ok?", "stop"], "pack"))).toEqual([
      "continues 2: same wait",
      'new-call 1: new child "child"',
    ]);
    const onlyParent = { flow: define(["go", "ok?"], "pack").flow };
    expect(await site.findings(onlyParent)).toContain('gone 2: no workflow or graph "child"');
    expect(await site.findings(onlyParent, { graphs: ["flow"] })).toEqual(["continues 1: same wait"]);
    await expect(site.check(onlyParent, { graphs: ["flwo"] })).rejects.toEqual(invalidField("graphs", "flwo"));
  });

  test("checks that an agent still has the tool of an approval, and calls no model", async () => {
    const [site, llm] = [new Site(), scriptedModel([toolCall("refund", {}), "Done."])];
    const define = (name: string) => {
      const refund = tool({
        name,
        description: "Refunds",
        input: z.object({}),
        approval: true,
        execute: () => site.effects.push(name),
      });
      return { flow: Agent.builder("flow").llm(llm).tools([refund]).build() };
    };
    await site.deploy(define("refund"));
    await site.act((site.app.graphs.flow as Agent).invoke("Refund it.", { threadId: "t" }));
    expect(await site.findings(define("refund"))).toEqual(["continues 1: same wait"]);
    expect(await site.findings(define("repay"))).toEqual(['gone 1: no tool "refund"']);
    expect([site.effects, llm.calls.length]).toEqual([[], 1]);
  });

  test("reads no checkpoint outside a run's residency, and fails for that unless it is allowed", async () => {
    const store = new MemorySaver({ region: "eu-west-1" });
    const site = new Site({ store, region: "eu-west-1" });
    await site.deploy(flow(wait));
    await site.submit("r", "r", { residency: "eu" });
    await site.stop();
    expect(await site.findings(flow(wait))).toEqual(["continues 1: same wait"]);
    store.get = store.getRun = () => expect.unreachable();
    const abroad = async (options: object) => await site.check(flow(wait), options, { region: "us-east-1" });
    expect(await abroad({})).toMatchObject({ ok: false, unchecked: 1, groups: [{ cause: "other region" }] });
    expect((await abroad({ strict: true, allow: ["other region"] })).ok).toBe(true);
  });

  test("counts a running run as unchecked, which strict accepts", async () => {
    const site = new Site({ slots: 1 });
    const graphs = flow((ctx) =>
      ctx.task("work", () => new Promise<void>((resolve) => ctx.ports.timers.after(20_000, resolve))),
    );
    await site.deploy(graphs);
    for (const id of ["a", "b"]) await site.submit(id);
    expect(await site.findings(graphs)).toEqual(["continues 1: not started", "unchecked 1: running"]);
    expect(await site.check(graphs, { strict: true })).toMatchObject({ ok: true, runs: 2, unchecked: 1 });
  });

  test("fails for the runs that it skips after too many slow ones", async () => {
    const site = new Site();
    await site.deploy(flow(steps("a go")));
    for (let index = 0; index < 30; index++) await site.submit(`r${index}`);
    const { ok, groups } = await site.check(flow(steps("hang")), { allow: ["too slow"] });
    expect([ok, groups[0]!.cause]).toEqual([false, "after too many slow runs"]);
  });

  const work = (ctx: NodeRunContext, ms: number) =>
    ctx.task("work", () => new Promise<void>((resolve) => ctx.ports.timers.after(ms, resolve)));

  test("replays a run that has woken and is queued for a slot", async () => {
    const body = (name: string) => async (ctx: NodeRunContext) => {
      await ctx.task(name, () => 1);
      await ctx.sleep(60_000, { id: "grace" });
      await work(ctx, hourMs);
    };
    const site = new Site({ slots: 1 });
    await site.deploy(flow(body("charge")));
    for (const id of ["first", "behind"]) await site.submit(id);
    await site.ports.advance(120_000);
    expect(await site.findings(flow(body("charge")))).toEqual(["continues 1: same wait", "unchecked 1: running"]);
    expect(await site.findings(flow(body("bill")))).toContain('new-call 2: new task "bill"');
  });

  test("fails for an executing workflow that the deploy would halt", async () => {
    const define = (name: string) =>
      flow((ctx) => ctx.task(name, () => 1).then(() => ctx.sleep(5_000, { id: "rest" }).then(() => work(ctx, hourMs))));
    const site = await siteWith(define("charge"));
    await site.ports.advance(10_000);
    expect(await site.findings(define("charge"))).toEqual(["unchecked 1: running"]);
    expect(await site.check(define("bill"))).toMatchObject({ ok: false });
  });

  test("replays a run that was drained in the middle of a step, whose next task is not a new one", async () => {
    const define = (name: string) => flow((ctx) => ctx.task(name, () => 1).then(() => work(ctx, hourMs)));
    const site = await siteWith(define("charge"));
    await site.stop();
    expect(await site.findings(define("charge"))).toEqual(["continues 1: same wait"]);
    expect(await site.findings(define("bill"))).toEqual(['new-call 1: new task "bill"']);
  });

  test("lists a failed workflow that a retry would continue wrongly, and passes", async () => {
    const define = (name: string) =>
      flow((ctx) => ctx.task(name, () => 1).then(() => ctx.task("ship", () => Promise.reject(new Error("down")))));
    const site = await siteWith(define("charge"));
    expect(await site.check(define("charge"))).toMatchObject({ ok: true, groups: [] });
    expect(await site.check(define("bill"), { strict: true })).toMatchObject({
      ok: true,
      runs: 0,
      groups: [{ verdict: "bad-retry", cause: 'retry: new task "bill"', examples: ["r"] }],
    });
  });

  test("never replays a failed node", async () => {
    const site = await siteWith({ flow: oneNode("ask", steps("a throw")) });
    const findings = await site.findings({ flow: oneNode("ask", () => site.effects.push("body")) });
    expect([findings, site.effects]).toEqual([[], []]);
  });

  const team = z.object({ team: z.string() });
  test.each([
    ["a delayed run", { delayMs: hourMs }],
    ["a waiting run", {}],
  ])("compares the stored input of %s with the new schema's output", async (_, options) => {
    const input = team.extend({ id: z.string().default(() => crypto.randomUUID()) }).transform((value) => [value]);
    const site = await siteWith(flow(wait, { input }), { team: "a" }, options);
    expect(await site.findings(flow(wait, { input }))).toEqual(["continues 1: same wait"]);
    for (const field of [z.string().default("en"), z.string()]) {
      const changed = team.extend({ locale: field }).transform((value) => [value]);
      expect(await site.findings(flow(wait, { input: changed }))).toEqual(["refused 1: input schema changed"]);
    }
  });

  test("parses the input of a queued run with the new schema and key", async () => {
    const define = (options: object) => flow((ctx) => work(ctx, hourMs), { input: team, concurrency: 1, ...options });
    const site = await siteWith(define({}), { team: "a" });
    await site.submit("queued", { team: "b" });
    const findingOf = async (options: object) => (await site.findings(define(options)))[0];
    expect(await findingOf({ input: team.extend({ locale: z.string().default("en") }) })).toBe(
      "continues 1: not started",
    );
    expect(await findingOf({ input: team.extend({ locale: z.string() }) })).toBe("refused 1: input rejected");
    expect(await findingOf({ concurrency: { limit: 1, key: () => undefined } })).toBe(
      "refused 2: concurrency key fails",
    );
  });

  test("finds a concurrency key that fails for a waiting run, which then halts without its cleanup", async () => {
    const site = new Site();
    const define = (key?: (input: { account?: string }) => string | undefined) =>
      flow(wait, { cleanup: () => void site.effects.push("refund"), ...(key && { concurrency: { limit: 1, key } }) });
    await site.deploy(define());
    await site.submit("r", {});
    const strict = define(({ account }) => account);
    expect(await site.findings(strict)).toEqual(["refused 1: concurrency key fails"]);
    await site.deploy(strict);
    await site.signal("r", "go");
    expect((await site.get("r")).error).toMatchObject({ details: { reason: "concurrency-key-failed" } });
    await site.deploy(define(({ account = "" }) => account));
    await site.act(site.run("r").retry());
    expect([(await site.get("r")).status, site.effects]).toEqual(["succeeded", []]);
  });

  test("rejects invalid options, and a memory store that it would have to create", async () => {
    const app = createApp({ graphs: flow(wait), store: "memory:" });
    await expect(app.checkDeploy()).rejects.toEqual(invalidField("store"));
    await expect(new Site().check(flow(wait), { allow: "all" as never })).rejects.toEqual(invalidField("allow"));
  });
});

describe("in a unit test", () => {
  const charge = task("charge", (_cents: number): Promise<string> => Promise.reject(new Error("No payment service")));
  const define = (receipt: string) =>
    workflow("order", async (cents: number, ctx) => {
      await ctx.sleep(500 * hourMs, { id: "trial" });
      await ctx.task(receipt, () => "sent");
      const id = await charge(cents);
      await ctx.waitForSignal("packed");
      return [id, ctx.interrupt("ship?")];
    });
  const scenario = {
    input: 40,
    signals: [{ name: "packed" }],
    answers: [true],
    stubs: { charge: (cents: number) => `ch_${cents}` },
  };

  test("checkDeploy checks every pause of the old code", async () => {
    const report = await checkDeploy({ from: define("mail"), to: define("sms"), ...scenario });
    expect(report).toMatchObject({
      ok: false,
      runs: 3,
      groups: [{ cause: 'new task "sms"', examples: ["pause 2", "pause 3"] }, { verdict: "continues" }],
    });
    expect(await checkDeploy({ from: define("mail"), to: define("sms"), ...scenario, maxPauses: 1 })).toMatchObject({
      ok: true,
      runs: 1,
    });
  });

  test("checkDeploy does not pass if the old code fails", async () => {
    await expect(checkDeploy({ from: define("mail"), to: define("mail"), input: 40 })).rejects.toMatchObject({
      code: "FailedPrecondition",
      details: { field: "from" },
    });
  });

  test("a stub that matches no task is an error", async () => {
    const misspelt = { ...scenario, stubs: { ...scenario.stubs, mial: "sent" } };
    const graph = define("mail");
    await expect(checkCrashes({ graph, ...misspelt })).rejects.toEqual(invalidField("stubs.mial"));
    await expect(checkDeploy({ from: graph, to: graph, ...misspelt })).rejects.toEqual(invalidField("stubs.mial"));
  });

  test("checkCrashes uses stubs, also in children", async () => {
    expect((await checkCrashes({ graph: define("mail"), ...scenario })).values).toEqual(["ch_40", true]);
    const child = workflow("child", (cents: number) => charge(cents));
    const parent = workflow("parent", (cents: number, ctx) => ctx.runChild(child, cents));
    expect((await checkCrashes({ graph: parent, input: 1, stubs: { charge: "ch_1" } })).values).toBe("ch_1");
  });
});

test("the finding for an error that the new code throws names its line", async () => {
  const from = flow((ctx) => ctx.waitForSignal("go")).flow;
  const to = flow(() => {
    throw new TypeError("no such field");
  }).flow;
  const { groups } = await checkDeploy({ from, to, input: "", signals: [{ name: "go" }] });
  expect(groups).toMatchObject([
    { cause: "throws TypeError", fix: expect.stringMatching(/deploy-check\.test\.ts:\d+/) },
  ]);
});
