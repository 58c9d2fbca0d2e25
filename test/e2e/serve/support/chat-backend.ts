/** A web backend that serves the counter with `chatHandler`. Its argument lists the workers. */
import { serve } from "@hono/node-server";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { CompiledGraph } from "../../../../src/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { counter } from "../project/counter.ts";

const checkpointer = new SqliteSaver({ path: "shared.db" });
await checkpointer.setup();
const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: process.argv[2]!.split(",") });
const fetch = chatHandler(new CompiledGraph(counter.plan, { checkpointer, cluster }), {
  authorize: () => true,
  origins: ["*"],
});
serve({ fetch, hostname: "127.0.0.1", port: 0 }, ({ port }) => console.log(`http://127.0.0.1:${port}/`));
process.on("SIGTERM", () => cluster.close({ drainMs: 25_000 }).then(() => process.exit(0)));
