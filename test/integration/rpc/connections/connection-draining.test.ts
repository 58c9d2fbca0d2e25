/** A draining server makes its clients reconnect, including those on a multiplexed stream. */
import { expect, test } from "vitest";
import { connectRuns } from "../../../../adapters/cluster/runs-client.ts";
import { listen } from "../../../../adapters/host/server/rpc-server.ts";
import { silentLogger } from "../../../../src/ports.ts";
import type { RunResult, RunsApi, RunView } from "../../../../src/run/api/runs-api.ts";
import { runRoutes } from "../../../../src/server/rpc/runs/routes.ts";
import { freeAddresses } from "../../../support/free-port.ts";
import { until } from "../../../support/wait.ts";

const viewOf = (runId: string, caller: string): RunView => ({
  runId,
  threadId: "t",
  graph: { name: "g", version: "1" },
  status: "queued",
  attempt: 1,
  active: false,
  cancelRequested: false,
  createdAtMs: 0,
  correlationId: "c",
  history: [],
  caller,
});

test("a draining server finishes in-flight calls while new calls go to its replacement", async () => {
  const [address] = await freeAddresses(1);
  const [host = "", port] = address!.split(":");
  const { promise: end, resolve } = Promise.withResolvers<RunResult>();
  let waiting = 0;
  const serve = (name: string) => {
    const runs: Partial<RunsApi> = {
      submit: async ({ runId = "" }) => viewOf(runId, name),
      wait: () => {
        waiting++;
        return end;
      },
    };
    return listen({ address: { host, port: Number(port) }, routes: runRoutes(runs as RunsApi), logger: silentLogger });
  };
  const old = await serve("old");
  await using client = connectRuns(address!);
  const submit = () =>
    client.submit({ runId: "r", graph: "g", encoded: { kind: "input", input: new Uint8Array([1]) } });
  const waits = client.wait("r", { encoded: true });
  await until(() => waiting === 1, { what: "the first call" });
  expect(await submit()).toMatchObject({ caller: "old" });

  const closing = old.close({ graceMs: 10_000 });
  const next = await serve("next");
  await until(async () => (await submit()).caller === "next", { what: "the next server", timeoutMs: 3_000 });
  resolve({ run: viewOf("r", "old"), output: null, interrupts: [], encoded: { values: new Uint8Array([7]) } });
  expect((await waits).run.caller).toBe("old");
  await closing;
  await next.close();
});
