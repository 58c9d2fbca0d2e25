/** Graphs that the previous release and this checkout can both build. */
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

  const refund = api.tool({
    name: "refund",
    description: "Refunds the order",
    input: z.object({}),
    approval: true,
    execute: () => perform("refund"),
  });
  const model = api.scriptedModel([api.toolCall("refund", {}), "It is refunded."], { by: "turn" });

  return { order, agentBuilder: api.Agent.builder("shop").llm(model).tools([refund]) };
}
