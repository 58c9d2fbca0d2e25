import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Client } from "@langchain/langgraph-sdk";
import { expect, it } from "vitest";
import { connectRuns } from "../../../adapters/cluster/mod.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { startServer, startWorker } from "./support/processes.ts";

it("fronts peers, which finish a run after its server and its worker are killed", { timeout: 240_000 }, async () => {
  await using stack = new AsyncDisposableStack();
  const cwd = stack.adopt(mkdtempSync(join(tmpdir(), "agentmatic-peers-")), (path) =>
    rmSync(path, { recursive: true }),
  );
  const graphs = { counter: `${join(import.meta.dirname, "project/counter.ts")}:counter` };
  writeFileSync(join(cwd, "langgraph.json"), JSON.stringify({ graphs, http: { mount_prefix: "/my/api" } }));
  const addresses = await freeAddresses(3);
  const shared = ["--store", "sqlite:./shared.db", "--takeover-ms", "2000"];
  const peers = await Promise.all(
    addresses.map(async (address, index) => {
      const flags = ["--listen", address, "--peers", addresses.join(), "--data-dir", `peer-${index}`];
      return stack.use(await startWorker(cwd, ["--graphs", "langgraph.json", ...shared, ...flags]));
    }),
  );
  const server = await startServer(cwd, ["serve", ...shared, "--workers", addresses.join()]);
  stack.use(server.child);
  const { runs, threads } = new Client({ apiUrl: new URL("/my/api", server.apiUrl).href, apiKey: null });
  const { thread_id } = await threads.create();
  const { run_id } = await runs.create(thread_id, "counter", {
    input: { messages: [{ type: "human", content: "Count" }] },
  });
  await expect.poll(() => runs.get(thread_id, run_id), { timeout: 60_000 }).toMatchObject({ status: "running" });

  const native = stack.adopt(connectRuns([new URL(server.apiUrl).host, ...addresses]), (client) => client.close());
  const { workerId } = await native.get(run_id);
  const { address } = (await native.workers()).workers.find(({ info }) => info.workerId === workerId)!;
  await Promise.all([server.child.kill(), peers[addresses.indexOf(address)]!.kill()]);
  for (let word = 1; word <= 5; word++) writeFileSync(join(cwd, `word-0${word}`), "");
  await expect.poll(() => native.get(run_id), { timeout: 90_000 }).toMatchObject({ status: "succeeded" });
});
