/** The runs API over HTTP, over gRPC, on workerd and from the command line. Each of them follows the submitted ID. */
import { AsyncLocalStorage } from "node:async_hooks";
import { onTestFinished, vi } from "vitest";
import { connectRuns } from "../../../../adapters/cluster/mod.ts";
import { makeProgram } from "../../../../bin/commands/program.ts";
import type { RunResult } from "../../../../src/run/api/runs-api.ts";
import { collect, post, type Wire } from "../../langgraph-api/test-cluster.ts";
import { context, type Deployment, token } from "../deployment.ts";
import { graphName, threadId } from "../stock-clients.ts";
import { approveAll, type Client, type Driver, input, toShown, withoutWaits } from "./driver.ts";

interface Transport {
  submit(request: Wire): Promise<unknown>;
  resume(request: Wire): Promise<unknown>;
  follow(runId: string): Promise<RunResult>;
  retry(runId: string): Promise<unknown>;
  cancel(runId: string): Promise<unknown>;
}

export const http = runsDriver(openHttp);

export const workerd: Driver = { ...runsDriver(openHttp, ({ edge }) => edge!), needsWorkerd: true };

function openHttp(address: string): Transport {
  const headers = { authorization: `Bearer ${token}` };
  const send = async (path: string, init: RequestInit = {}): Promise<Wire> => {
    const response = await fetch(`http://${address}${path}`, { headers, ...init });
    if (!response.ok) throw new Error(await response.text());
    return await response.json();
  };
  return {
    submit: (request) => send("/runs", post(request, headers)),
    resume: ({ threadId, ...request }) => send(`/threads/${threadId}/resume`, post(request, headers)),
    follow: (runId) => send(`/runs/${runId}/result`),
    retry: (runId) => send(`/runs/${runId}/retry`, post({}, headers)),
    cancel: (runId) => send(`/runs/${runId}`, { method: "DELETE" }),
  };
}

export const grpc = runsDriver((address) => {
  const runs = connectRuns(address, { token });
  onTestFinished(() => runs.close());
  return {
    ...runs,
    follow: async (runId) => (await collect(runs.join(runId))).at(-1),
  };
});

export const cli = runsDriver((address) => {
  const runs = (...args: string[]) => runCommand(["--server", address, "--json", "runs", ...args]);
  const flags = (values: object) =>
    Object.entries(values).flatMap(([name, value]) => [
      `--${name}`,
      typeof value === "string" ? value : JSON.stringify(value),
    ]);
  return {
    submit: ({ graph, threadId, context, settings, ...rest }) =>
      runs("submit", graph, ...flags({ thread: threadId, ...context, ...settings, ...rest })),
    resume: ({ threadId, answer, context }) => runs("resume", threadId, JSON.stringify(answer), ...flags(context)),
    follow: (runId) => runs("watch", runId),
    retry: (runId) => runs("retry", runId),
    cancel: (runId) => runs("cancel", runId),
  };
});

function runsDriver(open: (address: string) => Transport, endpointOf = ({ balancer }: Deployment) => balancer): Driver {
  const connect = (deployment: Deployment, user: string): Client => {
    const runs = open(endpointOf(deployment).address);
    const follow = async () => {
      const { run, output, interrupts } = await runs.follow(await deployment.submittedId());
      if (run.error) throw new Error(`${run.error.code}: ${run.error.message}`);
      return toShown(output, withoutWaits(interrupts));
    };
    const common = { threadId, context: { user } };
    const webhook = deployment.webhookReceiver.url;
    return {
      submit: () => runs.submit({ ...common, graph: graphName, input, settings: { context }, webhook }).then(follow),
      approve: (ids) => runs.resume({ ...common, answer: approveAll(ids) }).then(follow),
      retry: async () => await runs.retry(await deployment.submittedId()).then(follow),
      rejoin: follow,
      cancel: async () => await runs.cancel(await deployment.submittedId()),
    };
  };
  return { cannot: {}, connect };
}

const commandOutput = new AsyncLocalStorage<string[]>();
const writeStdout = process.stdout.write.bind(process.stdout);

/** Runs `agentmatic` in this process, because starting one takes longer than a scenario. Returns its last line. */
async function runCommand(args: readonly string[]): Promise<Wire> {
  vi.stubEnv("AGENTMATIC_TOKEN", token);
  vi.spyOn(process.stdout, "write").mockImplementation(
    (text: Wire, ...rest: Wire[]) => commandOutput.getStore()?.push(text) !== undefined || writeStdout(text, ...rest),
  );
  const lines: string[] = [];
  const program = await makeProgram({
    version: "0",
    worker: { script: "", args: [] },
    modules: { worker: "", liveness: "" },
  });
  await commandOutput.run(lines, () => program.parseAsync(args, { from: "user" }));
  process.exitCode = undefined;
  return JSON.parse(lines.at(-1)!);
}
