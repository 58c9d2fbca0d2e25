/** `startAt` and `delayMs`. */

import { describe, expect, it } from "vitest";
import { Annotation, START, StateGraph, workflow } from "../../../../src/mod.ts";
import { connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { submissionFromWire, submissionToWire } from "../../../../src/server/rpc/runs/submission-conversion.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

async function deploy() {
  const deployment = createDeployment();
  const effects: string[] = [];
  const remind = workflow(
    { name: "remind", cleanup: (text: unknown) => void effects.push(`cleanup ${text}`) },
    async (text: string, ctx) => {
      await ctx.task("send", () => void effects.push(text));
      if (text === "nap") await ctx.sleep(1_000);
      return text === "listen" ? await ctx.waitForSignal("reply") : text;
    },
  );
  const note = new StateGraph(Annotation.Root({ text: Annotation<string>() }))
    .addNode("write", ({ text }) => void effects.push(text))
    .addEdge(START, "write")
    .compile({ name: "note" });
  const graphs = { remind, note };
  return { ...deployment, effects, graphs, app: await deployment.start(graphs) };
}

describe("a delayed run", () => {
  it("starts on time in another process, with its whole timeout and the signals sent meanwhile", async () => {
    const { app, ports, effects, graphs, start } = await deploy();
    const untilMs = ports.clock.wallMs() + 20_000;
    const run = await app.graphs.remind.submit("listen", { delayMs: 20_000, timeout: 5_000 });
    await ports.advance(100);
    expect(await run.get()).toMatchObject({
      status: "interrupted",
      interrupts: [{ value: { type: "start", untilMs } }],
    });
    expect((await app.runs.get(run.id)).waiting).toMatchObject({ reason: "start", untilMs });
    await run.signal("reply", "early");
    await app.close();
    const next = await start(graphs);
    await ports.advance(19_000);
    expect(effects).toEqual([]);
    expect(await ports.settle(next.graphs.remind.run(run.id).result())).toBe("early");
    expect(effects).toEqual(["listen"]);
  });

  it("takes every spelling of a time, from every entry point", async () => {
    const { app, ports, effects } = await deploy();
    const at = new Date(ports.clock.wallMs() + 10_000);
    const handler = app.handler({ access: "open" });
    const fetch = (url: string | URL | Request, init?: RequestInit) => handler(new Request(url, init));
    const remote = await connectGraph("note", { url: "http://localhost", fetch });
    await app.graphs.note.submit({ text: "date" }, { startAt: at });
    await app.graphs.remind.submit("number", { startAt: at.getTime() });
    await app.runs.submit({ graph: "remind", input: "api", delayMs: 9_999.5 });
    await remote.submit({ text: "url" }, { startAt: at });
    const body = JSON.stringify({ graph: "remind", input: "http", startAt: at });
    await fetch("http://localhost/runs", { method: "POST", body, headers: { "content-type": "application/json" } });
    for (const delay of [{ startAt: at }, { delayMs: 10_000 }])
      await app.runs.submit(submissionFromWire(submissionToWire({ graph: "remind", input: "rpc", ...delay })));
    await app.graphs.remind.submit("past", { startAt: new Date(0) });
    await ports.advance(9_900);
    expect(effects).toEqual(["past"]);
    await ports.advance(2_000);
    expect(effects.sort()).toEqual(["api", "date", "http", "number", "past", "rpc", "rpc", "url"]);
  });

  it.each([
    ["startAt", { startAt: new Date(Number.NaN) }],
    ["startAt", { startAt: 1_800_000_000 }],
    ["startAt", { startAt: "2099-01-01T07:00" }],
    ["delayMs", { delayMs: -1 }],
    ["delayMs", { delayMs: "5" as never }],
    ["delayMs", { delayMs: 5, startAt: new Date() }],
  ])("refuses an invalid %s: %o", async (field, options) => {
    const { app } = await deploy();
    await expect(app.graphs.remind.submit("x", options)).rejects.toEqual(invalidField(field));
    await expect(app.runs.submit({ graph: "remind", ...options })).rejects.toEqual(invalidField(field));
  });

  it("needs no cleanup if it is cancelled or replaced first, which debounces", async () => {
    const { app, ports, effects } = await deploy();
    const dropped = await app.graphs.remind.submit("dropped", { delayMs: 5_000 });
    await ports.advance(100);
    await dropped.cancel();
    for (let edit = 1; edit <= 6; edit++) {
      await app.graphs.remind.submit(`edit ${edit}`, { threadId: "doc", whenBusy: "interrupt", delayMs: 4_000 });
      if (edit % 2 === 0) await ports.advance(3_000);
    }
    await ports.advance(3_000);
    expect(effects).toEqual(["edit 6"]);
    await expect(dropped.result()).rejects.toEqual(errorWith("Cancelled"));
  });

  it("keeps waiting after a plain resume, and starts for good when an operator answers its wait", async () => {
    const { app, ports, effects } = await deploy();
    const run = await app.graphs.remind.submit("nap", { delayMs: 3_600_000 });
    await ports.advance(100);
    await app.runs.resume({ threadId: run.id });
    await ports.advance(100);
    expect(effects).toEqual([]);
    await app.runs.resume({ threadId: run.id, answer: { [(await run.get()).interrupts[0]!.id]: true } });
    expect(await ports.settle(run.result(), { limitMs: 10_000 })).toBe("nap");
  });

  it("counts the time for which it was held towards its delay", async () => {
    const { app, ports, effects } = await deploy();
    await app.graphs.remind.submit("first", { threadId: "t", delayMs: 5_000 });
    await app.graphs.remind.submit("second", { threadId: "t", whenBusy: "hold", delayMs: 10_000 });
    await ports.advance(9_900);
    expect(effects).toEqual(["first"]);
    await ports.advance(2_000);
    expect(effects).toEqual(["first", "second"]);
  });
});
