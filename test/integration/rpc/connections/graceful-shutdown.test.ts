/** A graceful shutdown of the runs server must not count as a disconnect by its clients. */
import { expect, test } from "vitest";
import { ClusterConfig, type Coordinator, connectRuns, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import type { OnDisconnect, RunsApi } from "../../../../src/run/api/runs-api.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { until } from "../../../support/wait.ts";

/** Records the run ID of each `wait` and `join` call in `calls`. */
function recordCalls(runs: Coordinator["runs"], calls: string[]): Coordinator["runs"] {
  return new Proxy(runs, {
    get(target, name: keyof RunsApi) {
      const method = target[name] as unknown;
      if (typeof method !== "function") return method;
      return (runId: string, ...others: unknown[]) => {
        if (name === "wait" || name === "join") calls.push(runId);
        return method.call(target, runId, ...others);
      };
    },
  });
}

test.each<OnDisconnect>(["continue", "cancel"])(
  "shutdown cancels no run with on_disconnect=%s",
  async (onDisconnect) => {
    await using stack = new AsyncDisposableStack();
    const gate = Promise.withResolvers<void>();
    const graph = new StateGraph({ text: Annotation<string>() })
      .addNode("wait", async () => {
        await gate.promise;
        return { text: "done" };
      })
      .addEdge(START, "wait")
      .compile({ name: "waits" });
    const saver = Object.assign(new MemorySaver(), { shared: true });
    const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store: saver });
    stack.defer(() => worker.close({ drainMs: 0 }));
    stack.defer(() => gate.resolve());
    const calls: string[] = [];
    const serve = async () => {
      const config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
      const { runs, ports } = config.coordinator(saver);
      const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: { runs: recordCalls(runs, calls), ports } });
      const close = async () => {
        await server.close();
        await config.close();
      };
      stack.defer(close);
      return { address: formatAddress(server.address), close };
    };
    const [first, second] = [await serve(), await serve()];
    const client = connectRuns([first.address, second.address]);
    stack.defer(() => client.close());

    const statusOf = async (runId: string) => {
      for await (const frame of client.join(runId, { onDisconnect })) if (frame.type === "end") return frame.run.status;
      return undefined;
    };
    const get = (path: string) => fetch(`http://${first.address}/runs/${path}?on_disconnect=${onDisconnect}`);
    const callers = {
      wait: async (id: string) => (await client.wait(id, { onDisconnect })).run.status,
      encoded: async (id: string) => (await client.wait(id, { onDisconnect, encoded: true })).run.status,
      join: statusOf,
      result: async (id: string) => (await get(`${id}/result`)).status,
      events: async (id: string) => (await get(`${id}/events`)).text(),
    };
    const ids = Object.keys(callers);
    for (const runId of ids) await client.submit({ graph: "waits", runId });
    const results = Promise.all(Object.entries(callers).map(async ([id, call]) => [id, await call(id)]));
    results.catch(() => undefined);
    await until(() => ids.every((id) => calls.includes(id)), { what: "the calls at the first server" });
    await first.close();
    gate.resolve();
    expect(Object.fromEntries(await results)).toEqual({
      wait: "succeeded",
      encoded: "succeeded",
      join: "succeeded",
      // HTTP clients have no second address, so they are told to retry. An `EventSource` does that automatically.
      result: 503,
      events: expect.stringMatching(/^retry: \d+\n\n$/),
    });
    for (const id of ids) expect([id, (await client.wait(id)).run.status]).toEqual([id, "succeeded"]);
  },
);
