/** Release 0.2 leaves threads in every kind of wait, and a cluster of this release finishes them. */

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { z } from "zod";
import type { NodeContext, StateGraphCompileOptions } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { loadPublicApi, type PublicApi, type ReleasedTimers } from "../../integration/compatibility/checkout.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { checkoutRelease } from "../../support/releases.ts";
import { until } from "../../support/wait.ts";

const hour = 3_600_000;
const pauses: Record<string, (ctx: NodeContext) => unknown> = {
  sleep: (ctx) => ctx.sleep(hour).then(() => "awake"),
  signal: (ctx) => ctx.waitForSignal("go"),
  deadline: (ctx) => ctx.interrupt("ok?", { timeoutMs: hour, onTimeout: "expired" }),
  approval: (ctx) => ctx.interrupt("ok?"),
  cancelled: (ctx) => ctx.waitForSignal("never"),
};

function defineGraphs(api: PublicApi, effects: string[], options: StateGraphCompileOptions = {}) {
  const order = api.entrypoint({ ...options, name: "order" }, async (kind: string, ctx) => {
    if (kind === "queued") return { after: ctx.previous };
    await ctx.task("effect", () => effects.push(kind));
    // The pause then belongs to a wake run.
    await ctx.sleep(10);
    return [await pauses[kind]!(ctx), ctx.context.customer];
  });
  const input = z.object({ ms: z.number() });
  const nap = api.tool({ name: "nap", description: "Sleeps", input, execute: ({ ms }, ctx) => ctx.sleep(ms) });
  const script = [api.toolCall("nap", { ms: 10 }), api.toolCall("nap", { ms: hour })];
  const llm = api.scriptedModel(options.checkpointer ? script : () => "done");
  return { order, agent: api.createReactAgent({ ...options, name: "agent", llm, tools: [nap] }) };
}

async function leaveThreadsWaiting(store: string, effects: string[]): Promise<void> {
  const api = await loadPublicApi(checkoutRelease("0.2.0"));
  const checkpointer = api.SqliteSaver.fromUrl(store);
  await checkpointer.setup();
  const ports = { ...systemPorts, clock: { ...systemPorts.clock, wallMs: () => Date.now() - 2 * hour } };
  const { order, agent } = defineGraphs(api, effects, { checkpointer, ports });
  for (const id of [...Object.keys(pauses), "agent"]) {
    const config = { threadId: id, runId: id, onWait: "return", context: { customer: "ada" } } as const;
    await (id === "agent"
      ? agent.invoke({ messages: [{ role: "user", content: "go" }] }, config)
      : order.invoke(id, config));
    const isPaused = async () => (await checkpointer.getRun(`${id}~wake1`))?.state.status === "interrupted";
    await until(isPaused, { what: `thread ${id} to pause` });
  }
  for (const graph of [order, agent]) await (graph as ReleasedTimers).stopTimers!();
  await checkpointer.close();
}

test("threads that release 0.2 left waiting finish under their submitted IDs", async () => {
  await using cleanup = new AsyncDisposableStack();
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-waiting-"));
  cleanup.defer(() => rm(folder, { recursive: true }));
  const store = `sqlite:${join(folder, "store.db")}`;
  const effects: string[] = [];
  await leaveThreadsWaiting(store, effects);

  const api = await loadPublicApi(root);
  const close = async (resource: { close(): unknown }) => void (await resource.close());
  const saver = cleanup.adopt(api.SqliteSaver.fromUrl(store), close);
  const [listen = ""] = await freeAddresses(1);
  const graphs = Object.values(defineGraphs(api, effects));
  cleanup.adopt(await api.serveWorker({ listen, store, graphs, drainMs: 0 }), close);
  const { runs } = cleanup
    .use(new api.ClusterConfig({ topology: "coordinator-worker", workers: [listen] }))
    .coordinator(saver);
  await runs.submit({ graph: "order", threadId: "signal", runId: "queued", input: "queued", whenBusy: "hold" });
  await runs.signal({ threadId: "signal", name: "go", payload: "went" });
  await runs.resume({ threadId: "approval", answer: "yes" });
  await runs.cancel("cancelled");
  const hasPassed = async () => (await saver.getRun("deadline"))?.state.status === "succeeded";
  await until(hasPassed, { what: "the deadline to pass" });

  const follow = (runId: string) => runs.wait(runId);
  for (const [runId, value] of Object.entries({ sleep: "awake", signal: "went", deadline: "expired", approval: "yes" }))
    expect(await follow(runId)).toMatchObject({ run: { status: "succeeded" }, output: [value, "ada"] });
  expect((await follow("queued")).output).toEqual({ after: ["went", "ada"] });
  expect((await follow("cancelled")).run.status).toBe("cancelled");
  // Release 0.2 forgot the first of the three calls at its own wake-up.
  expect((await follow("agent")).output).toMatchObject({ usage: { calls: 2 } });
  expect(effects).toEqual(Object.keys(pauses));
}, 120_000);
