/** Graphs that every release can build. */
import { appendFileSync, existsSync } from "node:fs";
import { join } from "node:path";
import { z } from "zod";
import type { PublicApi } from "../../integration/compatibility/checkout.ts";
import { until } from "../../support/wait.ts";

export const region = "eu-west-1";

/** Side effects are appended to `effects` in `folder`, each with the `label` of the process. */
export function createGraphs(api: PublicApi, folder: string, label: string) {
  const perform = (name: string) => {
    appendFileSync(join(folder, "effects"), `${name} on ${label}\n`);
    return { log: [name] };
  };
  const state = { log: api.Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) };

  const order = new api.StateGraph(state)
    .addNode("charge", () => perform("charge"))
    .addNode("pack", async () => {
      const update = perform("pack");
      await until(() => existsSync(join(folder, "packed")), { what: "the test to finish packing", timeoutMs: 120_000 });
      return update;
    })
    .addNode("ship", (_state, ctx) => perform(`ship ${ctx.interrupt<string>("how?")}`))
    .addEdge(api.START, "charge")
    .addEdge(api.START, "pack")
    .addEdge(["charge", "pack"], "ship")
    .compile({ name: "order" });

  const reminder = new api.StateGraph(state)
    .addNode("remind", async (_state, ctx) => {
      const name = await ctx.waitForSignal<string>("name");
      await ctx.sleep(100);
      return perform(`remind ${name}`);
    })
    .addEdge(api.START, "remind")
    .compile({ name: "reminder" });

  const nested = api.entrypoint("nested", (_: unknown, ctx) =>
    ctx.task("outer", async () => [await ctx.task("charge", () => perform("charge")), ctx.interrupt("how?")]),
  );

  const files = api.Annotation<object>({ reducer: (a, b) => ({ ...a, ...b }), default: () => ({}) });
  const archive = new api.StateGraph({ files })
    .addNode("keep", () => ({}))
    .addEdge(api.START, "keep")
    .compile({ name: "archive" });

  const refund = api.tool({
    name: "refund",
    description: "Refunds the order",
    input: z.object({}),
    approval: true,
    execute: () => perform("refund"),
  });
  const model = api.scriptedModel([api.toolCall("refund", {}), "It is refunded."], { by: "turn" });

  // A release without named replay serves the same version by position.
  const invoice = (api.workflow ?? api.entrypoint)({ name: "invoice", version: "1" }, async (_: unknown, ctx) => {
    await ctx.task("charge", () => perform("charge"));
    const speed = ctx.interrupt<string>("how?");
    return await ctx.task("ship", () => perform(`ship ${speed}`));
  });
  // Only the code for this release has the patch.
  const isPatched = label === "current";
  const payment = (api.workflow ?? api.entrypoint)(
    { name: "payment", ...(isPatched && { patches: ["new-provider"] }) },
    async (_: unknown, ctx) => {
      const provider = isPatched && ctx.patched("new-provider") ? "new" : "old";
      await ctx.task(provider, () => perform(`${provider} provider`));
      return ctx.interrupt<string>("how?");
    },
  );
  return {
    payment,
    order,
    reminder,
    nested,
    archive,
    invoice,
    agentBuilder: api.Agent.builder("shop").llm(model).tools([refund]),
  };
}
