/** An event starts and cancels its listeners. */

import { describe, expect, expectTypeOf, it } from "vitest";
import { z } from "zod";
import { createApp } from "../../../../adapters/app/mod.ts";
import { event, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const purchased = event("purchased", z.object({ session: z.string(), kind: z.string().default("live") }));
const refunded = event("refunded", z.object({ refund: z.number() }));
const uninstalled = event("uninstalled", z.object({ account: z.string().optional() }));

describe("on", () => {
  it("starts the matching listeners with the event's data, owner, context and rule", async () => {
    const { start, ports } = createDeployment("eu-west-1");
    const receipt = workflow({ name: "receipt", on: purchased }, (data, { tenant, user, context, residency }) => {
      expectTypeOf(data).toEqualTypeOf<{ session: string; kind: string }>();
      return { data, tenant, user, context, residency };
    });
    const trial = workflow(
      { name: "trial", on: { event: purchased, when: (e) => e.kind === "trial" } },
      (e) => e.session,
    );
    const ledger = workflow(
      { name: "ledger", on: [purchased, { event: refunded, when: (e) => e.refund > 0 }] },
      (data) => {
        expectTypeOf(data).toEqualTypeOf<{ session: string; kind: string } | { refund: number }>();
      },
    );
    const app = await start({ purchased, refunded, receipt, trial, ledger });
    const options = { tenant: "acme", user: "ada", context: { locale: "de" }, residency: ["eu-west-1"] };
    const run = await app.graphs.purchased.submit({ session: "s1" }, options);
    const { started, cancelled } = await ports.settle(run.result());
    expect([Object.keys(started), cancelled]).toEqual([["receipt", "ledger"], []]);
    expect(await ports.settle(app.graphs.receipt.run(started.receipt!).result())).toEqual({
      ...options,
      data: { session: "s1", kind: "live" },
      residency: { regions: ["eu-west-1"] },
    });
    expect(await app.runs.get(started.receipt!)).toMatchObject({ submittedBy: run.id, tenant: "acme" });
    const refund = await app.graphs.refunded.submit({ refund: 5 });
    expect(Object.keys((await ports.settle(refund.result())).started)).toEqual(["ledger"]);
    await expect(app.graphs.refunded.submit({ refund: "5" } as never)).rejects.toEqual(errorWith("InvalidArgument"));
  });

  it("refuses invalid declarations, and a listener whose event is not listed", () => {
    const define = (options: object) => () => workflow({ name: "listener", ...options }, () => {});
    expect(define({ on: "purchased" })).toThrow(invalidField("on"));
    expect(define({ on: undefined })).toThrow(invalidField("on"));
    expect(define({ on: workflow("other", () => {}) })).toThrow(invalidField("on"));
    expect(define({ on: { event: purchased, if: () => true } })).toThrow(invalidField("on.if"));
    expect(define({ cancelOn: { event: uninstalled, key: () => "a" } })).toThrow(invalidField("cancelOn.key"));
    expect(() => event("bare", {} as never)).toThrow(invalidField("schema"));
    for (const options of [{ on: purchased }, { cancelOn: [purchased] }])
      expect(() => createApp({ graphs: { listener: define(options)() } })).toThrow(invalidField("graphs"));
  });

  it("starts the others if some refuse, and only those at a retry", async () => {
    const { start, ports } = createDeployment();
    const ran: string[] = [];
    let isFixed = false;
    const listener = (name: string, options: object) =>
      workflow({ name, on: purchased, ...options }, (_, ctx) => ctx.task("note", () => ran.push(name)));
    const when = () => isFixed || JSON.parse("{");
    const app = await start({
      purchased,
      strict: listener("strict", { input: z.unknown().refine(() => isFixed) }),
      picky: listener("picky", { on: { event: purchased, when } }),
      lazy: listener("lazy", { on: { event: purchased, when: () => isFixed || Promise.resolve(false) } }),
      easy: listener("easy", {}),
    });
    const run = await app.graphs.purchased.submit({ session: "s1" });
    await expect(ports.settle(run.result())).rejects.toThrow(/"lazy".*"picky".*"strict"/s);
    await ports.advance(1_000);
    expect(ran).toEqual(["easy"]);
    isFixed = true;
    await ports.settle(run.retry());
    expect(Object.keys((await ports.settle(run.result())).started)).toHaveLength(4);
    await ports.advance(1_000);
    expect(ran.toSorted()).toEqual(["easy", "lazy", "picky", "strict"]);
  });

  it("lets a deploy change the listeners of a waiting publisher, and delivers no past event again", async () => {
    const { start, ports } = createDeployment();
    const ran: string[] = [];
    const listener = (name: string) =>
      workflow({ name, on: purchased }, (e, ctx) => ctx.task("note", () => ran.push(`${name} ${e.session}`)));
    const checkout = workflow("checkout", async (_: object, ctx) => {
      await ctx.submit(purchased, { session: "first" });
      await ctx.waitForSignal("again");
      await ctx.submit(purchased, { session: "second" });
    });
    const before = await start({ purchased, checkout, old: listener("old") });
    const { id } = await before.graphs.checkout.submit({});
    await before.graphs.purchased.submit({ session: "delayed" }, { delayMs: 60_000 });
    await ports.advance(5_000);
    await before.close();
    const after = await start({ purchased, checkout, renamed: listener("renamed") });
    await ports.settle(after.graphs.checkout.run(id).signal("again"));
    await ports.advance(90_000);
    expect(ran).toEqual(["old first", "renamed second", "renamed delayed"]);
  });

  it("finishes a delivery that a deploy has interrupted, although a started listener is gone", async () => {
    const { start, ports } = createDeployment();
    const listener = (name: string, input: z.ZodType) => workflow({ name, on: purchased, input }, () => name);
    const before = await start({ purchased, gone: listener("gone", z.unknown()), kept: listener("kept", z.never()) });
    const run = await before.graphs.purchased.submit({ session: "s1" });
    await expect(ports.settle(run.result())).rejects.toThrow('"kept"');
    await before.close();
    const after = await start({
      purchased,
      kept: listener("kept", z.unknown()),
      added: listener("added", z.unknown()),
    });
    const again = after.graphs.purchased.run(run.id);
    await ports.settle(again.retry());
    expect(Object.keys((await ports.settle(again.result())).started)).toEqual(["gone", "kept"]);
  });

  it("delivers the events of one key in order, and a repeated one once", async () => {
    const { start, ports } = createDeployment();
    const seen: number[] = [];
    const changed = event("changed", z.object({ n: z.number() }), { key: () => "page", runId: (e) => String(e.n) });
    const index = workflow({ name: "index", on: changed, key: () => "page" }, (e, ctx) =>
      ctx.task("note", () => seen.push(e.n)),
    );
    const app = await start({ changed, index });
    for (const n of [1, 2, 3, 2, 4, 5]) await ports.settle(app.graphs.changed.submit({ n }));
    await ports.advance(30_000);
    expect(seen).toEqual([1, 2, 3, 4, 5]);
  });

  it("is erased with its user, as its listeners are", async () => {
    const { start, ports, openStore } = createDeployment();
    const app = await start({ purchased, receipt: workflow({ name: "receipt", on: purchased }, () => "sent") });
    await app.graphs.purchased.submit({ session: "s1" }, { user: "ada" });
    await ports.advance(30_000);
    await ports.settle(erase(openStore(), { user: "ada" }, { ports }));
    expect((await app.runs.list({})).runs).toEqual([]);
    expect(await openStore().listDocuments({ prefix: "child/", limit: 1 })).toEqual([]);
  });
});

describe("cancelOn", () => {
  async function deploy() {
    const deployment = createDeployment();
    const wait = (_: unknown, ctx: { waitForSignal(name: string): Promise<unknown> }) => ctx.waitForSignal("go");
    const sync = workflow({ name: "sync", cancelOn: [uninstalled] }, wait);
    const mirror = workflow(
      { name: "mirror", key: (account: string) => account, cancelOn: { event: uninstalled, key: (e) => e.account! } },
      (account: string, ctx) => wait(account, ctx),
    );
    const app = await deployment.start({ uninstalled, sync, mirror });
    const statusesOf = (...runs: { id: string }[]) =>
      Promise.all(runs.map(async ({ id }) => (await app.runs.get(id)).status));
    return { ...deployment, app, statusesOf };
  }

  it("cancels only its own tenant's runs that were accepted before it, even in one millisecond", async () => {
    const { app, ports, statusesOf } = await deploy();
    const submit = (options: object) => app.graphs.sync.submit({}, options);
    const [own, delayed] = [
      await submit({ tenant: "acme", user: "bo" }),
      await submit({ tenant: "acme", delayMs: 1e9 }),
    ];
    const [named, other, none] = [
      await submit({ tenant: "acme", runId: "x" }),
      await submit({ tenant: "other" }),
      await submit({}),
    ];
    const run = await app.graphs.uninstalled.submit({ account: "a" }, { tenant: "acme", user: "ada", delayMs: 5_000 });
    const later = await submit({ tenant: "acme" });
    const { cancelled } = await ports.settle(run.result());
    expect(cancelled.toSorted()).toEqual([own.id, delayed.id, named.id].sort());
    expect(await statusesOf(own, delayed, named)).toEqual(["cancelled", "cancelled", "cancelled"]);
    expect(await statusesOf(other, none, later)).toEqual(["interrupted", "interrupted", "interrupted"]);
    const page = await app.runs.listChildren({ runId: run.id, cancelled: true, limit: 2 });
    const rest = await app.runs.listChildren({ runId: run.id, cancelled: true, after: page.next });
    expect([...page.children, ...rest.children].map(({ runId }) => runId)).toEqual(cancelled);
    expect((await app.runs.listChildren({ runId: run.id, submitted: true })).children).toEqual([]);

    const global = await app.graphs.uninstalled.submit({ account: "a" });
    expect((await ports.settle(global.result())).cancelled).toEqual([none.id]);
  });

  it("selects one key, and fails the event if the key's function does", async () => {
    const { app, ports, statusesOf } = await deploy();
    const runs = [];
    for (const account of ["a", "a", "b"]) runs.push(await ports.settle(app.graphs.mirror.submit(account)));
    const run = await app.graphs.uninstalled.submit({ account: "a" });
    expect((await ports.settle(run.result())).cancelled).toEqual([runs[0]!.id, runs[1]!.id]);
    expect(await statusesOf(...runs)).toEqual(["cancelled", "cancelled", "interrupted"]);
    const sync = await app.graphs.sync.submit({});
    await expect(ports.settle((await app.graphs.uninstalled.submit({})).result())).rejects.toThrow("cancelOn.key");
    expect(await statusesOf(sync, runs[2]!)).toEqual(["cancelled", "interrupted"]);
  });

  it("cancels before it starts, so that of a burst of reinstalls only the last one's run is left", async () => {
    const { start, ports } = createDeployment();
    const installed = event("installed", z.object({ n: z.number() }), { key: () => "all" });
    const sync = workflow({ name: "sync", on: installed, cancelOn: installed }, async ({ n }, ctx) => {
      await ctx.waitForSignal("go");
      // The run asks for its own replacement.
      await ctx.submit(installed, { n: n + 1 });
      await ctx.waitForSignal("never");
    });
    const app = await start({ installed, sync });
    const listLeft = async () => (await app.runs.searchRuns({ graph: "sync", statuses: ["interrupted"] })).runs;
    const events = await ports.settle(Promise.all([1, 2, 3].map((n) => app.graphs.installed.submit({ n }))));
    await ports.advance(30_000);
    const { sync: lastId } = (await events[2]!.result()).started;
    expect(await listLeft()).toMatchObject([{ runId: lastId }]);
    await ports.settle(app.graphs.sync.run(lastId!).signal("go"));
    await ports.advance(30_000);
    expect((await app.runs.get(lastId!)).status).toBe("cancelled");
    expect(await listLeft()).toHaveLength(1);
  });

  it("cancels nothing for a repetition of the event that has started a run with that runId", async () => {
    const { start, ports } = createDeployment();
    const installed = event("installed", z.object({ id: z.string() }));
    const sync = workflow({ name: "sync", on: installed, cancelOn: installed, runId: ({ id }) => id }, (_, ctx) =>
      ctx.waitForSignal("never"),
    );
    const app = await start({ installed, sync });
    const publish = async (id: string) => await (await app.graphs.installed.submit({ id })).result();
    const [first, copy] = await ports.settle(Promise.all([publish("a"), publish("a")]));
    expect([first.cancelled, copy, await ports.settle(publish("a"))]).toEqual([[], first, first]);
    const second = await ports.settle(publish("b"));
    expect(second.cancelled).toEqual([first.started.sync]);
    expect(await ports.settle(publish("a"))).toEqual(first);
    await ports.advance(30_000);
    expect((await app.runs.get(second.started.sync!)).status).toBe("interrupted");
  });

  it("passes the backlog that it cancels", async () => {
    const { start, ports } = createDeployment();
    let fetched = 0;
    const sync = workflow({ name: "sync", cancelOn: uninstalled }, (_: object, ctx) =>
      ctx.task("fetch", () => {
        fetched++;
        return sleep(ports.timers, 10_000, ctx.signal);
      }),
    );
    const app = await start({ uninstalled, sync }, { slots: 2 });
    for (let count = 0; count < 20; count++) await app.graphs.sync.submit({}, { tenant: "acme" });
    const run = await app.graphs.uninstalled.submit({}, { tenant: "acme" });
    await ports.settle(run.result());
    expect(fetched).toBeLessThanOrEqual(4);
  });

  it("stops the listener of an earlier event that it has overtaken, and nothing else of that event", async () => {
    const { start, ports } = createDeployment();
    const ran: string[] = [];
    const installed = event("installed", z.object({ name: z.string() }), { key: () => "all" });
    const sync = workflow({ name: "sync", on: installed, cancelOn: uninstalled }, ({ name }, ctx) =>
      ctx.task("note", () => ran.push(`${ctx.tenant} ${name}`)),
    );
    const onboard = workflow({ name: "onboard", on: installed }, async ({ name }, ctx) => {
      if (name === "overtaken") await ctx.submit(sync, { name: "onboarding" });
    });
    const app = await start({ installed, uninstalled, sync, onboard });
    for (const tenant of ["acme", "other"]) {
      // The delayed event holds back the next one of its key.
      await app.graphs.installed.submit({ name: "delayed" }, { tenant, delayMs: 60_000 });
      await app.graphs.installed.submit({ name: "overtaken" }, { tenant });
    }
    const run = await app.graphs.uninstalled.submit({}, { tenant: "acme" });
    await app.graphs.installed.submit({ name: "later" }, { tenant: "acme" });
    await ports.settle(run.result());
    await ports.advance(120_000);
    expect(ran.toSorted()).toEqual([
      ...["acme delayed", "acme later", "acme onboarding"],
      ...["other delayed", "other onboarding", "other overtaken"],
    ]);
  });

  it.each([false, true])("leaves one run of a burst of unordered reinstalls (by key: %s)", async (isByKey) => {
    const { start, ports } = createDeployment();
    const connected = event("connected", z.object({ account: z.string() }));
    const key = ({ account }: { account: string }) => account;
    const mirror = workflow(
      { name: "mirror", on: connected, key, cancelOn: { event: connected, ...(isByKey && { key }) } },
      (_, ctx) => ctx.waitForSignal("never"),
    );
    const app = await start({ connected, mirror });
    const accounts = ["a", "b", "a", "b", "a"];
    const runs = await ports.settle(Promise.all(accounts.map((account) => app.graphs.connected.submit({ account }))));
    await ports.advance(60_000);
    const ids = await Promise.all(runs.map(async (run) => (await run.result()).started.mirror!));
    const left = await app.runs.searchRuns({ graph: "mirror", statuses: ["queued", "running", "interrupted"] });
    expect(left.runs.map(({ runId }) => runId).sort()).toEqual(ids.slice(isByKey ? -2 : -1).sort());
  });
});
