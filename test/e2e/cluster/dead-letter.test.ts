/** A run that killed every worker it met is found, read and tried again by hand (docs/internals/protocol.md, P14). */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { serveRuns } from "../../../adapters/cluster/mod.ts";
import { until } from "../../support/wait.ts";
import { createCli } from "./support/cli.ts";
import { Cluster } from "./support/cluster.ts";

const maxAttempts = 2;

test("a dead run is listed with what killed it, read, and goes on from its last checkpoint when it is retried", async () => {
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
  // Whoever runs the processes starts a new one for each that ends.
  let over = false;
  const tending = (async () => {
    while (!over) {
      const dead = await until(() => over || workers.find(({ child }) => child.exitStatus), {
        what: "a worker to end",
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
  expect(shown).toContain(`DeadLettered: run bad: ${maxAttempts} attempts lost their worker`);
  expect(shown.match(/lost on \S+/g)).toHaveLength(maxAttempts + 1);
  expect((await command("threads", "show", "bad")).output).toContain("fine");

  // What killed them is mended, and only then is it worth another try.
  writeFileSync(cure, "");
  expect((await command("runs", "retry", "bad")).output).toContain("bad~retry");
  const again = await command("runs", "watch", "bad~retry");
  expect(again.output).toContain("succeeded");
  expect(again.code).toBe(0);
  over = true;
  await tending;
  await server.close();
  expect(cluster.starts("bad").filter(({ node }) => node === "good")).toHaveLength(1);
  expect(cluster.starts("bad~retry").map(({ node }) => node)).toEqual(["deadly"]);
});
