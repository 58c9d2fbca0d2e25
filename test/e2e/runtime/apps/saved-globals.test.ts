/** Where agentmatic loads first, a module that saves `Date` or a random function saves the patched one. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { CompiledGraph } from "../../../../src/mod.ts";
import { root } from "../../../support/imports.ts";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { Cluster } from "../../cluster/support/cluster.ts";
import { saved } from "./saved-globals-graphs.ts";

const expected = { changed: [], isOneClass: true, logged: "1970-01-01T00:00:01.234Z" };

test.each(runtimes())("in an app with the preload on $name", async ({ name, command }) => {
  const preload = [name === "node" ? "--import" : "--preload", join(root, "bin/preload.ts")];
  const { cmd, args } = command([...preload, join(import.meta.dirname, "saved-globals-child.ts")]);
  const { output } = await run(cmd, args, { timeoutMs: 110_000, env: { NO_COLOR: "1" } });
  expect(JSON.parse(/^\{.*/m.exec(output)?.[0] ?? output)).toEqual(expected);
});

test.each(runtimes())(
  "on a $name worker",
  async (runtime) => {
    await using cluster = await Cluster.open("sqlite");
    const worker = await cluster.startWorker({ runtime, graphs: join(import.meta.dirname, "saved-globals-graphs.ts") });
    const coordinator = cluster.coordinator([worker.address]);
    const graph = new CompiledGraph(saved.plan, {
      checkpointer: cluster.saver,
      cluster: { runner: () => coordinator },
    });
    expect(await graph.invoke({}, { threadId: "t" })).toEqual(expected);
  },
  120_000,
);
