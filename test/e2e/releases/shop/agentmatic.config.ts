/** An app on whichever release its project has installed. It appends its side effects to a file in FOLDER. */
import { appendFileSync, existsSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { NodeRunContext } from "../../../../src/mod.ts";

const { FOLDER, LABEL } = process.env;
// The types come from the source, so that type checks need no build.
const load = (entry: string) => import(`agentmatic${entry}`);
const { workflow }: typeof import("../../../../src/mod.ts") = await load("");
const { createApp }: typeof import("../../../../adapters/app/mod.ts") = await load("/app");

/** Resolves once the test has created the file. */
export async function waitForFile(name: string): Promise<void> {
  while (!existsSync(join(FOLDER!, name))) await sleep(20);
}

function perform(id: string, step: string): void {
  appendFileSync(join(FOLDER!, "effects"), `${id}: ${step} on ${LABEL}\n`);
}

const waits = {
  task: (ctx) =>
    ctx.task("pack", async () => {
      perform("task", "pack");
      await waitForFile("upgraded");
      return "packed";
    }),
  // The task keeps the run from ending in the old release, should that be stopped late.
  sleep: (ctx) => ctx.sleep(4_000).then(() => ctx.task("wake", () => waitForFile("upgraded").then(() => "awake"))),
  question: (ctx) => ctx.interrupt("Ship it?"),
  signal: (ctx) => ctx.waitForSignal("paid"),
  child: (ctx) => ctx.runChild(label, "a secret address"),
  key: () => "next",
} satisfies Record<string, (ctx: NodeRunContext) => unknown>;

export type Wait = keyof typeof waits;

const label = workflow("label", (_: string, ctx) => ctx.interrupt("Print it?"));

const order = workflow(
  // The run `key` waits for the run `signal` to end.
  { name: "order", residency: "eu", key: (wait: Wait) => (wait === "key" ? "signal" : wait) },
  async (wait: Wait, ctx): Promise<unknown> => {
    await ctx.task("charge", () => perform(wait, "charge"));
    const result = await waits[wait](ctx);
    await ctx.task("ship", () => perform(wait, "ship"));
    return result;
  },
);

export const app = createApp({ graphs: { order, label } });
