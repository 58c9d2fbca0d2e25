/** An app that starts a run for each kind of pause, or else ends the pauses that need a caller, and serves until it is killed. */
import process from "node:process";
import { createApp } from "../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { type PauseJob, pauseKinds, pausing, sleeper } from "./pause-graphs.ts";

export interface ReplicaOptions extends Omit<PauseJob, "kind"> {
  readonly store: string;
  readonly cluster?: ConstructorParameters<typeof ClusterConfig>[0];
  readonly isFirst: boolean;
}

const { store, cluster, isFirst, ...job } = JSON.parse(process.argv[2]!) as ReplicaOptions;
const app = createApp({
  graphs: { pausing, sleeper },
  store,
  ...(cluster?.topology !== "p2p" && { takeoverMs: 3_000 }),
  ...(cluster && { cluster: new ClusterConfig(cluster) }),
});
await app.start();
if (isFirst) {
  for (const kind of pauseKinds)
    await app.graphs.pausing.submit(
      { ...job, kind },
      { runId: kind, ...(kind === "delay" && { delayMs: job.pauseMs }) },
    );
  const input = { ...job, kind: "held" };
  await app.runs.submit({ graph: "pausing", runId: "held", threadId: "signal", input, whenBusy: "hold" });
} else {
  await app.runs.signal({ threadId: "signal", name: "go", payload: "signalled" });
  await app.runs.resume({ threadId: "question", answer: "answered" });
  await app.runs.cancel("cancelled");
}
console.log("ready");
