/** `agentmatic runs retry` with filters, after an outage has failed many runs. */
import { expect, test } from "vitest";
import { ClusterConfig, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { AgentmaticError, entrypoint, MemorySaver } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { createCli } from "../../../e2e/cluster/support/cli.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Run failed");

test("retries the selected runs once, and skips and marks those that were recovered or replaced", async () => {
  let isDown = true;
  const work = (input: string) => {
    if (input === "costly") throw new AgentmaticError("BudgetExceeded", "Too costly");
    if (isDown && input !== "fine") throw new Error("The provider is down");
    return "done";
  };
  const store = new MemoryStore();
  const open = () => overrideMethods(new MemorySaver({ store }), { shared: true });
  await using stack = new AsyncDisposableStack();
  const graphs = [entrypoint("support", work), entrypoint("other", work)];
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs, store: open() });
  stack.defer(() => worker.close({ drainMs: 0 }));
  const config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  stack.defer(() => config.close());
  const coordinator = config.coordinator(open());
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
  stack.defer(() => server.close());
  const { runs } = coordinator;
  const finish = async (started: Promise<{ runId: string }>) => (await runs.wait((await started).runId)).run;
  const submit = (runId: string, fields = {}) => finish(runs.submit({ runId, graph: "support", input: "", ...fields }));
  const cli = createCli(server.address);
  const retry = async (...flags: string[]) => {
    const { output, code } = await cli("--json", "runs", "retry", ...flags);
    expect(code).toBe(0);
    const { results } = JSON.parse(output) as { results: { run: { runId: string }; [field: string]: unknown }[] };
    return Object.fromEntries(results.map(({ run, skipped }) => [run.runId, skipped ?? "selected"]));
  };

  for (const runId of ["plain", "twice", "resumed", "old"]) await submit(runId);
  await submit("new", { threadId: "old", input: "fine" });
  await submit("costly", { input: "costly" });
  await submit("elsewhere", { graph: "other" });
  await finish(runs.retry("twice"));
  isDown = false;
  await finish(runs.resume({ threadId: "resumed" }));

  const filters = ["--graph", "support", "--error-code", "NodeFailed", "--since", "1h"];
  const skipped = { old: "replaced" };
  expect(await retry(...filters, "--dry-run")).toEqual({ ...skipped, plain: "selected", twice: "selected" });
  expect(await retry("--until", "1h")).toEqual({});
  const { output } = await cli("runs", "retry", ...filters);
  expect(output).toContain("2 retried, 1 skipped");
  for (const runId of ["plain", "twice"]) expect((await runs.wait(runId)).run.status).toBe("succeeded");
  expect(await retry(...filters)).toEqual(skipped);

  const listed = (await cli("runs", "list", "--status", "failed")).output;
  expect(listed).toMatch(/^elsewhere +failed +other.*^costly .*^old +failed \(replaced\)/ms);
  for (const args of [[], ["--dry-run"], ["plain", "--graph", "support"]])
    expect((await cli("runs", "retry", ...args)).code).not.toBe(0);
});
