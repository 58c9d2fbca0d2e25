/** An app with default settings, which a release leaves in the middle of one step of each kind. This checkout finishes them. */
import { z } from "zod";
import type { NodeRunContext } from "../../../src/mod.ts";
import { until } from "../../support/wait.ts";
import { loadPublicApi, type PublicApi } from "./checkout.ts";
import { region } from "./sample-app.ts";
import type { Dump, RawStore } from "./store-dumps.ts";

export type AppApi = PublicApi & typeof import("../../../adapters/app/mod.ts");

export interface Effect {
  readonly graph: string;
  readonly name: string;
  /** The idempotency keys of the node's `ctx` and of the ambient context. */
  readonly keys: readonly string[];
}

/** The contents of a `steps-STORE.json.gz` fixture. */
export interface StepsInFlight {
  readonly dump: Dump;
  readonly effects: readonly Effect[];
  /** The IDs of the open questions, by thread. */
  readonly questions: Readonly<Record<string, readonly string[]>>;
}

/** Each graph has one thread and one submitted run, and both have its name. */
export const inputs = {
  interrupt: {},
  entrypoint: "",
  sleep: "",
  subgraph: {},
  child: "",
  agent: { messages: [{ role: "user", content: "Refund it." }] },
  fanOut: "",
  firstTask: {},
  killedSubgraph: {},
} as const;

/** The graphs whose task `charge b` is running when the release's process ends. */
export const killedGraphs: readonly string[] = ["fanOut", "firstTask", "killedSubgraph"];

/** Outlasts the recording, and is over when a test opens the fixture. */
const sleepMs = 20_000;

export function loadAppApi(checkout: string): Promise<AppApi> {
  return loadPublicApi(checkout, [".", "./app", "./postgres", "./redis", "./sqlite", "./testing"]) as Promise<AppApi>;
}

/**
 * With `hangs`, the task `charge b` never returns. With `isPositional`, tasks have no arguments, which named replay needs for a fan-out.
 */
export function createStepGraphs(api: AppApi, effects: Effect[], { hangs = false, isPositional = false } = {}) {
  const perform = (graph: string, ctx: Pick<NodeRunContext, "idempotencyKey">, name: string) => {
    effects.push({ graph, name, keys: [ctx.idempotencyKey, api.getConfig().idempotencyKey] });
    return hangs && name === "charge b" ? new Promise<never>(() => {}) : name;
  };
  type Body = (ctx: NodeRunContext, step: (name: string) => Promise<string>, input: string) => Promise<unknown>;
  // Tasks such as `charge a` and `charge b` share a name.
  const stepsOf = (graph: string, ctx: NodeRunContext) => (name: string) =>
    ctx.task(name.split(" ")[0]!, (..._: string[]) => perform(graph, ctx, name), ...(isPositional ? [] : [name]));
  const flow = (name: string, body: Body, graph = name) =>
    api.entrypoint(name, (input: string, ctx) => body(ctx, stepsOf(graph, ctx), input));
  const node = (name: string, body: Body, graph = name) =>
    new api.StateGraph({ who: api.Annotation<string>, result: api.Annotation<unknown> })
      .addNode("work", async ({ who }, ctx) => ({ result: await body(ctx, stepsOf(graph, ctx), who) }))
      .addEdge(api.START, "work")
      .compile({ name });

  const resultOf = async (ctx: NodeRunContext, graph: ReturnType<typeof node>, who: string) =>
    ((await ctx.invoke(graph, { who })) as { result: unknown }).result;

  const sign: Body = async (ctx, step, who) => [await step(`draft ${who}`), who === "b" && ctx.interrupt("sign")];
  const contract = node("contract", sign, "subgraph");
  const parcel = flow("parcel", sign, "child");
  const payment = node(
    "payment",
    async (_, step) => [await step("charge a"), await step("charge b")],
    "killedSubgraph",
  );
  const tools = ["look", "refund"].map((name) =>
    api.tool({
      name,
      description: name,
      input: z.object({}),
      approval: name === "refund",
      execute: (_, ctx) => perform("agent", ctx, name),
    }),
  );
  const model = api.scriptedModel([[api.toolCall("look", {}), api.toolCall("refund", {})], "Refunded."], {
    by: "turn",
  });

  return {
    interrupt: node("interrupt", async (ctx, step) => [await step("pay a"), ctx.interrupt("go"), await step("pay b")]),
    entrypoint: flow("entrypoint", (_, step) => {
      const refund = api.task("refund", async (who: string) => [await step(`hold ${who}`), api.interrupt(who)]);
      return refund("a").then(async (first) => [first, await refund("b")]);
    }),
    sleep: flow("sleep", async (ctx, step) => [await step("try"), await ctx.sleep(sleepMs).then(() => step("bill"))]),
    subgraph: node("subgraph", async (ctx, step) => [
      await resultOf(ctx, contract, "a"),
      await resultOf(ctx, contract, "b"),
      await step("file"),
    ]),
    child: flow("child", async (ctx, step) => [
      await Promise.all(["a", "b"].map((who) => ctx.runChild(parcel, who))),
      await step("ship"),
    ]),
    parcel,
    agent: api.Agent.builder("agent").llm(model).tools(tools).build(),
    fanOut: flow("fanOut", async (_, step) => [
      await step("quote"),
      ...(await Promise.all(["a", "b", "c"].map((who) => step(`charge ${who}`)))),
    ]),
    firstTask: node("firstTask", (_, step) => step("charge b")),
    killedSubgraph: node("killedSubgraph", (ctx) => resultOf(ctx, payment, "")),
  };
}

/** Dumps the store while the app still has its leases, so that the dump shows a crash. */
export async function leaveStepsInFlight(api: AppApi, raw: RawStore): Promise<StepsInFlight> {
  await using cleanup = new AsyncDisposableStack();
  const effects: Effect[] = [];
  const saver = cleanup.adopt(raw.open(api), (opened) => opened.close());
  const graphs = createStepGraphs(api, effects, { hangs: true });
  const app = api.createApp({ name: saver.kind, graphs, store: saver, region, logger: { log() {} } });
  cleanup.defer(() => app.close({ drainMs: 0 }));
  await app.start();
  for (const [graph, input] of Object.entries(inputs))
    await app.runs.submit({ graph, threadId: graph, runId: graph, input });

  const questions: Record<string, string[]> = {};
  for (const graph of ["interrupt", "entrypoint", "subgraph", "child", "agent"]) {
    const { interrupts } = await app.runs.wait(graph);
    questions[graph] = interrupts
      .filter(({ value }) => (value as { type?: string }).type !== "children")
      .map(({ id }) => id);
  }
  await until(async () => (await app.runs.get("sleep")).status === "interrupted", { what: "the sleep to begin" });
  const isStored = async () => {
    const results = (await saver.get("fanOut", ""))?.writes.map(({ data }) => new TextDecoder().decode(data)).join();
    const hanging = effects.filter(({ name }) => name === "charge b");
    return hanging.length === killedGraphs.length && results?.includes("charge a") && results.includes("charge c");
  };
  await until(isStored, { what: "the tasks to start" });
  return { dump: await raw.dump(), effects, questions };
}
