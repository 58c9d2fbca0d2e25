/** `graph.invoke`, with and without a cluster. */
import * as langgraph from "@langchain/langgraph";
import { Command } from "../../../../src/mod.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { actingFor, context, type Deployment, region, tenant } from "../deployment.ts";
import { approveAll, type Client, type Driver, input, type Shown, toShown, withoutWaits } from "./driver.ts";

const webhook = "invoke returns the result, and has no such option";
const needsApp = "only an app runs children";
const oneProcess = "the caller's process executes the run";

export const inProcess: Driver = {
  cannot: {
    webhook,
    cluster: oneProcess,
    "child-run": needsApp,
    "child-run-awaited-later": needsApp,
    "worker-kill": oneProcess,
    "replica-change": oneProcess,
    "cancel-at-approval": "only a pending call's signal cancels, and the call returns at an approval",
  },
  connect(deployment, user) {
    const graph = deployment.work.compile({ checkpointer: deployment.saver, region });
    const controller = new AbortController();
    const options = { ...actingFor(user), signal: controller.signal };
    return { ...callGraph(deployment, () => graph, options), cancel: async () => controller.abort() };
  },
};

export const clusterCall: Driver = {
  cannot: { webhook },
  connect: (deployment, user) => ({
    ...callGraph(deployment, () => deployment.replica.graph, actingFor(user)),
    cancel: async () => await deployment.replica.runs.cancel((await deployment.storedRuns())[0]!.spec.runId),
  }),
};

export function callGraph(
  { plan }: Deployment,
  graph: () => Wire,
  options: object,
  runIdPrefix = `${tenant}/`,
): Omit<Client, "cancel"> {
  const isHosted = plan.engine === "hosted";
  let repeat: () => Promise<Shown>;
  const call = (value: unknown, own: object = {}) => {
    const runId = runIdPrefix + crypto.randomUUID();
    repeat = async () => {
      const values = await graph().invoke(value, { ...options, ...own, runId });
      return toShown(values, withoutWaits(values.__interrupt__ ?? []));
    };
    return repeat();
  };
  return {
    submit: () => call(input, isHosted ? { configurable: context } : { context }),
    approve(ids) {
      const resume = approveAll(ids);
      return call(isHosted ? new langgraph.Command({ resume }) : new Command({ resume }));
    },
    retry: () => call(null, plan.cleanup ? { afterCleanup: true } : {}),
    rejoin: () => repeat(),
  };
}
