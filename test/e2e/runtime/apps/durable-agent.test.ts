import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { collect } from "../../../support/collect.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { Cluster } from "../../cluster/support/cluster.ts";
import { plain } from "./durable-agent-graphs.ts";

const graphs = join(import.meta.dirname, "durable-agent-graphs.ts");

test.each(runtimes())(
  "a durable agent's stream continues after its $name worker is killed",
  async (runtime) => {
    await using cluster = await Cluster.open("sqlite");
    const env = { EFFECT_LOG: join(cluster.folder, "effects") };
    const options = { runtime, graphs, leaseMs: 2_000 };
    const first = await cluster.startWorker({ ...options, env: { ...env, DIES: "1" } });
    const coordinator = cluster.coordinator([first.address]);
    const agent = durable(plain, {
      name: "support",
      checkpointer: cluster.saver,
      cluster: { runner: () => coordinator },
    });
    const result = await agent.stream({ prompt: "Refund me", threadId: "t" });
    await first.child.exited;
    await cluster.startWorker({ ...options, env, listen: first.address });
    expect((await collect(result.textStream)).join("")).toBe("One moment. It is done.");
    expect(await result.toolResults).toMatchObject([{ output: "paid" }]);
    const effects = readFileSync(env.EFFECT_LOG, "utf8").trim().split("\n");
    expect(effects).toEqual(["model 0", "refund", "step 0", "model 1", "model 1", "step 1"]);
  },
  120_000,
);
