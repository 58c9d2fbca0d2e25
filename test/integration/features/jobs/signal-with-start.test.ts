/** `submit(input, { signal })`, over replicas of an app in virtual time. */

import { describe, expect, it } from "vitest";
import { z } from "zod";
import { workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { submissionFromWire, submissionToWire } from "../../../../src/server/rpc/runs/submission-conversion.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

interface Chat {
  readonly room: string;
  /** How many messages the run takes. */
  readonly takes: number;
  readonly fails?: boolean;
}

async function deploy(region?: string, rules: object = {}) {
  const deployment = createDeployment(region);
  const { ports, start } = deployment;
  const handled: { text: string; runId: string; user: string | undefined }[] = [];
  const options = { name: "chat", key: ({ room }: Chat) => room, signals: { message: z.string() } };
  const chat = workflow({ ...options, ...rules }, async ({ takes, fails }: Chat, ctx) => {
    for (let id = 0; id < takes; id++) {
      const text = await ctx.waitForSignal("message", { id });
      await ctx.task({ name: "handle", id }, () => void handled.push({ text, runId: ctx.runId, user: ctx.user }));
    }
    await ctx.task("close", () => sleep(ports.timers, 5_000, ctx.signal));
    if (fails) throw new Error("planned");
  });
  const relay = workflow("relay", (text: string, ctx) =>
    ctx.submit(chat, { room: "r", takes: 1 }, { signal: ["message", text] }),
  );
  const graphs = { chat, relay, plain: workflow("plain", (_: 0) => {}) };
  const [a, b] = [await start(graphs), await start(graphs)];
  let turn = 0;
  const send = async (text: string, input: Partial<Chat> = {}, given = {}) => {
    const app = turn++ % 2 ? b : a;
    const run = await ports.settle(
      app.graphs.chat.submit({ room: "r", takes: 1, ...input }, { signal: ["message", text], ...given }),
    );
    await ports.advance(100);
    return run;
  };
  const listRuns = async () => (await a.runs.list({ graph: "chat" })).runs;
  return { ...deployment, a, b, send, handled, listRuns, texts: () => handled.map(({ text }) => text).join("") };
}

describe("a submission with a signal", () => {
  it("starts the key's run, or signals it, in its own tenant", async () => {
    const { send, ports, handled, listRuns, warnings } = await deploy();
    const first = await send("1", { takes: 2 }, { tenant: "a" });
    const other = await send("x", {}, { tenant: "b" });
    expect((await send("2", {}, { tenant: "a" })).id).toBe(first.id);
    await ports.advance(60_000);
    expect(handled.map(({ runId }) => runId)).toEqual([first.id, other.id, first.id]);
    expect(await listRuns()).toMatchObject([{ status: "succeeded" }, { status: "succeeded" }]);
    expect(warnings).toEqual([]);
  });

  it("passes untaken signals on in order, with the first one's input and user", async () => {
    const { send, ports, handled, texts, listRuns, openStore, warnings } = await deploy();
    const first = await send("1", {}, { tenant: "t", user: "ada" });
    await send("2", { takes: 2 }, { tenant: "t", user: "bo" });
    for (const text of "34") await send(text, {}, { tenant: "t", user: "cy" });
    await ports.advance(60_000);
    expect([texts(), handled.map(({ user }) => user)]).toEqual(["1234", ["ada", "bo", "bo", "cy"]]);
    expect((await listRuns()).map(({ runId }) => runId.slice(0, 2))).toEqual(["t/", "t/", "t/"]);
    expect((await first.get()).unhandledSignals).toBeUndefined();
    expect([await openStore().listDocuments({ prefix: "line/", limit: 1 }), warnings]).toEqual([[], []]);
  });

  it("handles each of many concurrent signals once", async () => {
    const { a, b, ports, handled } = await deploy();
    const send = async (index: number) => {
      await sleep(ports.timers, (index >> 2) * 2_500);
      await (index % 2 ? a : b).graphs.chat.submit({ room: "r", takes: 1 }, { signal: ["message", String(index)] });
    };
    await ports.settle(Promise.all(Array.from({ length: 16 }, (_, index) => send(index))));
    await ports.advance(120_000);
    expect(handled.map(({ text }) => Number(text)).sort((x, y) => x - y)).toEqual([...Array(16).keys()]);
  });

  it.each([
    ["was started for it", { takes: 0 }, 1],
    ["fails", { fails: true }, 2],
    ["is cancelled", { takes: 1 }, 2],
  ])("lists the signal as unhandled if its run %s", async (how, input, count) => {
    const { send, ports, listRuns } = await deploy();
    const run = await send("1", input);
    const sendSecond = () => count > 1 && send("2", {}, { runId: "second" });
    await sendSecond();
    if (how === "is cancelled") await ports.settle(run.cancel());
    await ports.advance(60_000);
    await sendSecond();
    expect((await run.get()).unhandledSignals).toMatchObject([{ name: "message", count: 1 }]);
    expect(await listRuns()).toHaveLength(1);
  });

  it("ignores a repeat with the same runId, and signals no one else's run of that ID", async () => {
    const { send, ports, texts } = await deploy();
    for (const text of "1122") await send(text, { takes: 3 }, { runId: text, user: "ada" });
    await expect(send("x", { takes: 3 }, { runId: "1", user: "bo" })).rejects.toEqual(errorWith("AlreadyExists"));
    await ports.advance(10_000);
    expect(texts()).toBe("12");
  });

  it("ignores a repeat after its signal has been taken or passed on, and that run has ended", async () => {
    const { send, ports, texts, listRuns, openStore } = await deploy();
    const sendAll = async () => {
      const ids = [];
      for (const text of "123") ids.push((await send(text, { takes: 2 }, { runId: text, user: "ada" })).id);
      await send("4", {}, { runId: "4", user: "ada" });
      await ports.advance(60_000);
      return ids;
    };
    await sendAll();
    expect(await sendAll()).toEqual(["1", "1", "1"]);
    expect([texts(), (await listRuns()).length]).toEqual(["1234", 2]);
    await ports.settle(erase(openStore(), { user: "ada" }, { ports }));
    expect(await openStore().listDocuments({ prefix: "signalreceipt/", limit: 1 })).toEqual([]);
  });

  it("queues the run for a passed signal although its throttle lets no run wait", async () => {
    const { send, ports, texts, warnings } = await deploy(undefined, {
      throttle: { limit: 1, perMs: 30_000, maxWaiting: 0 },
    });
    for (const text of "12") await send(text);
    await ports.advance(29_000);
    expect(texts()).toBe("1");
    await ports.advance(20_000);
    expect([texts(), warnings]).toEqual(["12", []]);
  });

  it("is the same submission at every entrance", async () => {
    const { a, ports, handled, texts } = await deploy();
    const handler = a.handler({ access: "open" });
    const fetch = (url: string | URL | Request, init?: RequestInit) => handler(new Request(url, init));
    const remote = await connectGraph("chat", { url: "http://localhost", fetch });
    const input = { room: "r", takes: 5 };
    const request = (text: string | number) => ({ graph: "chat", input, signal: ["message", text] as const });
    const post = async (text: string | number) => {
      const init = { body: JSON.stringify(request(text)), headers: { "content-type": "application/json" } };
      return (await (await fetch("http://localhost/runs", { method: "POST", ...init })).json()) as { runId: string };
    };
    const entrances = [
      async (text: string) => (await a.runs.submit(request(text))).runId,
      async (text: string) => (await a.runs.submit(submissionFromWire(submissionToWire(request(text))))).runId,
      async (text: string) => (await remote.submit(input, { signal: ["message", text] })).id,
      async (text: string) => await (await a.graphs.relay.submit(text)).result(),
    ];
    const ids = [(await ports.settle(post("h"))).runId];
    for (const [index, send] of entrances.entries()) ids.push(await ports.settle(send(String(index))));
    for (const send of entrances) await expect(ports.settle(send(1 as never))).rejects.toThrow("payload");
    await ports.advance(60_000);
    expect([texts(), ids]).toEqual(["h0123", Array(5).fill(handled[0]!.runId)]);
  });

  it("is refused where it cannot apply", async () => {
    const { a, start } = await deploy();
    const run = { graph: "chat", input: { room: "r" }, signal: ["message", "1"] as const };
    const other = await start({ other: workflow("other", () => {}) });
    for (const [app, changed] of [[other], [a, { graph: "plain" }], [a, { signal: "message" as never }]] as const)
      await expect(app.runs.submit({ ...run, ...changed })).rejects.toEqual(invalidField("signal"));
    await expect(a.runs.putSchedule({ scheduleId: "s", cron: "* * * * *", run })).rejects.toEqual(
      invalidField("run.signal"),
    );
  });

  it("leaves no successor of a cancelled key, even at the moment of a run's end", async () => {
    const { a, send, ports, listRuns } = await deploy();
    const run = await send("1");
    await send("2", { takes: 9 });
    await ports.settle(run.result().then(() => a.graphs.chat.cancel({ key: "r" })));
    await ports.advance(60_000);
    expect((await listRuns()).map(({ status }) => status).sort()).toEqual(["cancelled", "succeeded"]);
  });

  it("pins the runs that get a pinned signal", async () => {
    const { send, ports, handled, openStore } = await deploy("eu-west-1");
    await send("1");
    await send("2", {}, { residency: "eu" });
    await send("3");
    await ports.advance(60_000);
    const runs = await Promise.all(handled.map(({ runId }) => openStore().getRun(runId)));
    expect(runs.map((run) => run!.spec.residency !== undefined)).toEqual([false, true, true]);
  });

  it("starts nothing for a sender who has been erased", async () => {
    const { send, ports, texts, openStore } = await deploy();
    await send("1", {}, { user: "ada" });
    await send("2", {}, { user: "bo" });
    await ports.settle(erase(openStore(), { user: "bo" }, { ports }));
    await ports.advance(60_000);
    expect(texts()).toBe("1");
  });

  it.each<[object, string]>([
    [{ signal: AbortSignal.abort() }, "signal"],
    [{ signal: ["message", 1] }, "payload"],
    [{ signal: ["other", "text"] }, "name"],
    [{ signal: ["message", "x".repeat(50_000)] }, "payload"],
    [{ whenBusy: "hold" }, "whenBusy"],
    [{ transaction: () => {} }, "transaction"],
  ])("refuses options %#, and starts no run", async (given, field) => {
    const { send, listRuns } = await deploy();
    await expect(send("1", {}, given)).rejects.toEqual(invalidField(field));
    expect(await listRuns()).toEqual([]);
  });

  it("needs a key", async () => {
    const { a } = await deploy();
    await expect(a.graphs.plain.submit(0, { signal: ["message"] })).rejects.toEqual(invalidField("signal"));
  });
});
