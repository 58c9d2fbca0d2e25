/** Inspects and retries a dead-lettered run with the CLI (docs/internals/protocol.md, P14). */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { serveRuns } from "../../../../adapters/cluster/mod.ts";
import { until } from "../../../support/wait.ts";
import { createCli } from "../support/cli.ts";
import { Cluster } from "../support/cluster.ts";

const maxAttempts = 2;

test("lists a dead run, shows its cause and retries it from its last checkpoint", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { workers } = cluster;
  await cluster.startWorker();
  const coordinator = cluster.coordinator([workers[0]!.address]);
  await cluster.ready(coordinator, 1);
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
  const command = createCli(server.address);
  const cure = join(cluster.folder, "cure");

  const { runs } = coordinator;
  await runs.submit({ runId: "bad", graph: "poison", input: { cure }, maxAttempts });
  // Acts as a supervisor that restarts each worker that exits.
  let finished = false;
  const supervisor = (async () => {
    while (!finished) {
      const dead = await until(() => finished || workers.find(({ child }) => child.exitStatus), {
        what: "a worker to exit",
        timeoutMs: 120_000,
      });
      if (dead === true) return;
      workers.splice(workers.indexOf(dead), 1);
      await cluster.startWorker({ listen: dead.address });
    }
  })();
  expect(await runs.wait("bad")).toMatchObject({ run: { status: "dead" } });

  expect((await command("runs", "list", "--status", "dead")).output).toMatch(/^bad +dead +poison/m);
  const shown = (await command("runs", "show", "bad")).output;
  expect(shown).toMatch(new RegExp(`DeadLettered.*\\b${maxAttempts}\\b`));
  expect(shown.match(/^attempt \d+ +lost\b/gm)).toHaveLength(maxAttempts + 1);
  expect((await command("threads", "show", "bad")).output).toContain("fine");

  // This file stops the node from crashing, so the retry can succeed.
  writeFileSync(cure, "");
  expect((await command("runs", "retry", "bad")).output).toMatch(/^bad (queued|running)/m);
  const retried = await command("runs", "watch", "bad");
  expect(retried.output).toContain("succeeded");
  expect(retried.code).toBe(0);
  finished = true;
  await supervisor;
  await server.close();
  expect(cluster.starts("bad").filter(({ node }) => node === "good")).toHaveLength(1);
  expect(cluster.starts("bad").at(-1)?.node).toBe("deadly");
});
