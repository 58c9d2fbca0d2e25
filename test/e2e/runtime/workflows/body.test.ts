/** The clock, the random values and the requests of a workflow's body, on each runtime. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { CompiledGraph } from "../../../../src/mod.ts";
import { type LoopbackService, startLoopbackService } from "../../../support/network/loopback-service.ts";
import { run } from "../../../support/process.ts";
import { bundleHandler, startWorkerd } from "../../../support/runtimes/workerd.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { Cluster } from "../../cluster/support/cluster.ts";
import { type Invoke, runBodyChecks } from "./body-checks.ts";
import { logs, races, requests, values } from "./body-graphs.ts";

const workflows = { logs, races, requests, values };
const halt = "replay-effect-outside-task";

function expectOutcomes(
  outcomes: Record<string, unknown>,
  { received }: LoopbackService,
  executionCount: number,
): void {
  expect(outcomes).toMatchObject({ logs: "finished", fetch: halt, http: halt, socket: halt });
  expect(outcomes.races).toEqual([["a", "b"], "timer", "timer"]);
  const sent = received.filter((each) => each.startsWith("/values"));
  expect(sent).toEqual(Array(executionCount).fill(`/values${JSON.stringify(outcomes.values)}`));
  expect(received.filter((each) => /^\/(fetch|http|socket)/.test(each))).toEqual(["/fetch", "/http", "/socket"]);
}

test.each(runtimes())("in an app on $name", async ({ command }) => {
  using service = await startLoopbackService();
  const { cmd, args } = command([join(import.meta.dirname, "body-child.ts"), JSON.stringify(service)]);
  const { output } = await run(cmd, args, { timeoutMs: 110_000, env: { NO_COLOR: "1" } });
  const { outcomes, ...host } = JSON.parse(/^\{.*/m.exec(output)?.[0] ?? output);
  expectOutcomes(outcomes, service, 1);
  expect(host).toEqual({ isUntouched: true, isDateIntact: true });
  expect(output).toMatch(/^1970-01-01T00:00:00\.000Z$/m);
});

test.each(runtimes())(
  "on separate $name workers, the first of which is killed",
  async (runtime) => {
    using service = await startLoopbackService();
    await using cluster = await Cluster.open("sqlite");
    const options = { runtime, graphs: join(import.meta.dirname, "body-graphs.ts"), leaseMs: 2_000 };
    const first = await cluster.startWorker({ ...options, env: { DIES: "1" } });
    const coordinator = cluster.coordinator([first.address]);
    const binding = { checkpointer: cluster.saver, cluster: { runner: () => coordinator } };
    const invoke: Invoke = (name, input, threadId) =>
      new CompiledGraph(workflows[name].plan, binding).invoke(input, { threadId });
    const checks = runBodyChecks(invoke, service);
    await first.child.exited;
    await cluster.startWorker({ ...options, listen: first.address });
    expectOutcomes(await checks, service, 2);
  },
  120_000,
);

test("workerd shows no ticks, so a body has real values and no halt, and nothing is patched", async () => {
  const code = await bundleHandler(join(import.meta.dirname, "body-handler.ts"), { nodeCompat: true });
  await using workerd = await startWorkerd(code, {}, { nodeCompat: true });
  const result = await (await fetch(`${workerd.url}/run`)).json();
  expect(result).toEqual({ output: ["done", "yes"], drawnCount: 2, isUntouched: true });
});
