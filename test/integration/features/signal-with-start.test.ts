/** `submit(input, { signal })`, over replicas of an app in virtual time. */

import { describe, expect, it } from "vitest";
import { z } from "zod";
import { workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { erase } from "../../../src/storage/savers.ts";
import { errorWith, invalidField } from "../../support/error-matchers.ts";
import { createDeployment } from "./job-apps.ts";

interface Chat {
  readonly room: string;
  /** How many messages the run takes. */
  readonly takes: number;
  readonly fails?: boolean;
}

async function deploy(region?: string) {
  const deployment = createDeployment(region);
  const { ports, start } = deployment;
  const handled: { text: string; runId: string; user: string | undefined }[] = [];
  const options = { name: "chat", key: ({ room }: Chat) => room, signals: { message: z.string() } };
  const chat = workflow(options, async ({ takes, fails }: Chat, ctx) => {
    for (let id = 0; id < takes; id++) {
      const text = await ctx.waitForSignal("message", { id });
      await ctx.task({ name: "handle", id }, () => void handled.push({ text, runId: ctx.runId, user: ctx.user }));
    }
    await ctx.task("close", () => sleep(ports.timers, 5_000, ctx.signal));
    if (fails) throw new Error("planned");
  });
  const graphs = { chat, plain: workflow("plain", (_: 0) => {}) };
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
    if (count > 1) await send("2");
    if (how === "is cancelled") await ports.settle(run.cancel());
    await ports.advance(60_000);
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
