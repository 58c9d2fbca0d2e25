/**
 * A coordinator process for tests to kill or freeze. It starts the runs listed in its argument, prints their outcomes
 * and keeps running.
 */
import process from "node:process";
import { ClusterConfig, Coordinator } from "../../../../adapters/cluster/mod.ts";
import { openStore } from "../../../../adapters/open-store/open-store-from-url.ts";
import type { QueueOptions } from "../../../../src/cluster/coordinator/queue/limits.ts";
import { AgentmaticError } from "../../../../src/mod.ts";
import type { RunHandle } from "../../../../src/run/runner-interface.ts";
import { gated, type RelayInput, relay, relayStart } from "../graphs.ts";
import { bindGraph } from "./bind-graph.ts";

export type ChildRun =
  | { readonly runId: string; readonly graph: "relay"; readonly input: RelayInput }
  | { readonly runId: string; readonly graph: "gated"; readonly input: { readonly gate: string } };

export interface ChildOptions {
  readonly url: string;
  readonly workers: readonly string[];
  readonly takeoverMs?: number;
  readonly queue?: QueueOptions;
  /** The queue key of every run. */
  readonly key?: string;
  readonly runs: readonly ChildRun[];
}

const { url, workers, takeoverMs, queue = {}, key, runs } = JSON.parse(process.argv[2]!) as ChildOptions;
const saver = await openStore(url);
const limits = takeoverMs === undefined ? {} : { takeoverMs };
const config = new ClusterConfig({ topology: "coordinator-worker", workers, queue, ...limits });
const coordinator = new Coordinator({ config, saver });

await coordinator.connect();
console.log(`coordinator ${coordinator.id}`);
await Promise.all(runs.map(follow));
console.log("all ended");
setInterval(() => {}, 60_000);

async function follow(run: ChildRun): Promise<void> {
  const { runId } = run;
  try {
    const handle = await begin(run);
    console.log(`accepted ${runId}`);
    const { status } = await handle.end;
    console.log(`ended ${runId} ${status}`);
  } catch (thrown) {
    const { code, message } = AgentmaticError.from(thrown);
    console.log(`failed ${runId} ${code} ${message}`);
  }
}

function begin({ runId, graph, input }: ChildRun): Promise<RunHandle> {
  const config = { threadId: `t-${runId}`, runId, ...(key && { key }) };
  return graph === "relay"
    ? bindGraph(relay, coordinator, saver).start(relayStart(input), config, [])
    : bindGraph(gated, coordinator, saver).start(input, config, []);
}
