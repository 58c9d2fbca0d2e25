import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createDialer } from "../../../adapters/cluster/transport/worker-dialer.ts";
import { collectFrames, newRun } from "../../integration/rpc/worker-protocol-cases.ts";
import { start } from "../../support/process.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { runtimes } from "../../support/runtimes.ts";

const root = join(import.meta.dirname, "../../..");
const program = join(root, "bin", "agentmatic-worker.ts");
const graphs = join(root, "test/e2e/cluster", "graphs.ts");

test.each(runtimes())(
  "a worker on $name signals liveness only while a node blocks its event loop",
  async ({ command }) => {
    const folder = mkdtempSync(join(tmpdir(), "agentmatic-pulse-"));
    const { cmd, args } = command([program, "--listen", "127.0.0.1:0", "--graphs", graphs, "--store", "memory:"]);
    await using child = await start(cmd, args, { cwd: folder });
    const { address } = await waitForWorker(child, { timeoutMs: 30_000 });
    const client = createDialer({ transport: "grpc" }).dial(address);
    const { worker } = await client.describe();
    const listening = new AbortController();
    const beats: number[] = [];
    const subscription = (async () => {
      for await (const blockedMs of client.pulse!(worker, listening.signal)) beats.push(blockedMs);
    })();
    const run = newRun({}, { runId: "", threadId: "t", graph: "hog", events: [] });
    const frames = await collectFrames(client.execute({ ...run, input: { ms: 2_000, attempts: 1 } }, listening.signal));
    expect(frames.at(-1)).toMatchObject({ type: "end", status: "succeeded" });
    const count = beats.length;
    expect(count).toBeGreaterThan(2);
    expect(beats).toEqual(beats.toSorted((a, b) => a - b));
    expect((await client.describe()).worker.workerId).toBe(worker.workerId);
    expect(beats.length - count, "beats once the loop is free").toBeLessThan(2);

    listening.abort();
    await subscription;
    await client.close();
    child.signal("SIGTERM");
    expect(await child.exited).toEqual({ code: 0, signal: null });
    rmSync(folder, { recursive: true, force: true });
  },
);
