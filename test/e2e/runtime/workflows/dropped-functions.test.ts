/** A wait drops its workflow's function on each runtime, and the function is then garbage. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { CompiledGraph } from "../../../../src/mod.ts";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { isLong } from "../../../support/seed.ts";
import { Cluster } from "../../cluster/support/cluster.ts";
import { guarded, swallowing } from "./dropped-functions-graphs.ts";

const workflows = { guarded, swallowing };
const pauseCount = isLong ? 10_000 : 500;
const timeoutMs = 600_000;
/** The loop catches its pause, and then 20 refusals. */
const expected = { guarded: ["finally"], swallowing: 21 };

test.each(runtimes())("in an app on $name", { timeout: timeoutMs }, async ({ command }) => {
  const { cmd, args } = command([join(import.meta.dirname, "dropped-functions-child.ts"), String(pauseCount)]);
  const { output } = await run(cmd, args, { timeoutMs });
  const { keptCount, ...seen } = JSON.parse(/^\{.*/m.exec(output)?.[0] ?? output);
  expect(seen).toEqual({ ...expected, pauseCount });
  // A long-lived timer or socket may keep the async context of the run that has created it.
  expect(keptCount).toBeLessThan(20);
});

test.each(runtimes())("on a separate $name worker", { timeout: timeoutMs }, async (runtime) => {
  await using cluster = await Cluster.open("sqlite");
  const graphs = join(import.meta.dirname, "dropped-functions-graphs.ts");
  const coordinator = cluster.coordinator([(await cluster.startWorker({ runtime, graphs })).address]);
  const binding = { checkpointer: cluster.saver, cluster: { runner: () => coordinator } };
  const invoke = (name: keyof typeof workflows) =>
    new CompiledGraph(workflows[name].plan, binding).invoke({}, { threadId: name });
  expect(await invoke("guarded")).toEqual(expected.guarded);
  await invoke("swallowing");
  const readState = () => new CompiledGraph(swallowing.plan, binding).getState({ threadId: "swallowing" });
  await expect.poll(async () => (await readState())?.values, { timeout: 60_000 }).toBe(expected.swallowing);
});
