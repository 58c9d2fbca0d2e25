/** `createApp`, with its own worker and with separate ones. */

import { onTestFinished } from "vitest";
import type { App, AppOptions } from "../../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { AgentmaticError } from "../../../../src/mod.ts";
import { createReplica } from "../../../support/replica.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { actingFor, type Deployment, region } from "../deployment.ts";
import type { Client, Driver } from "./driver.ts";
import { callGraph } from "./invoke.ts";

const webhook = "invoke returns the result, and has no such option";

export const app: Driver = {
  cannot: {
    webhook,
    cluster: "the app's own worker executes the run",
    "replica-change": "the replica is also the worker, so worker-kill replaces both",
  },
  connect(deployment, user) {
    let current = startApp(deployment);
    deployment.killOwnWorker = () => {
      current = current.then((previous) => previous.close({ drainMs: 0 })).then(() => startApp(deployment));
    };
    return connect(deployment, user, () => current);
  },
};

export const appOnWorkers: Driver = {
  cannot: { webhook },
  connect(deployment, user) {
    const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: deployment.workerAddresses });
    const started = startApp(deployment, { cluster, webhooks: deployment.webhooks });
    return connect(deployment, user, () => started);
  },
};

async function startApp({ work, saver }: Deployment, options: Partial<AppOptions> = {}): Promise<App<Wire>> {
  const [main, clerk] = work.workerGraphs();
  const name = crypto.randomUUID();
  const started = createReplica({ graphs: { main, clerk }, store: saver, name, region, takeoverMs: 300, ...options });
  onTestFinished(() => started.close({ drainMs: 0 }));
  await started.start();
  return started;
}

function connect(deployment: Deployment, user: string, current: () => Promise<App<Wire>>): Client {
  // A caller whose app has closed repeats the call, with its run ID, at the next one.
  const invoke = async (...args: unknown[]): Promise<unknown> => {
    const used = current();
    try {
      return await (await used).graphs.main.invoke(...args);
    } catch (thrown) {
      if (used === current() || !AgentmaticError.is(thrown, "Unavailable")) throw thrown;
      return await invoke(...args);
    }
  };
  return {
    ...callGraph(deployment, () => ({ invoke }), actingFor(user)),
    cancel: async () => await (await current()).runs.cancel((await deployment.storedRuns())[0]!.spec.runId),
  };
}
