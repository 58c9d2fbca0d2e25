/** Continues the runs that `test/fixtures/job-rules/make.ts` has stored. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { openStore } from "../../../../adapters/open-store/open-store-from-url.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { noteOf } from "../../../../src/run/run-record.ts";
import { passedRunIdOf } from "../../../../src/storage/waits/messages/stored-messages.ts";
import { inbox, paced, perMs } from "../../../fixtures/job-rules/graphs.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";
import { createReplica } from "../../../support/replica.ts";
import { until } from "../../../support/wait.ts";

test("a stored throttle keeps its period, and a stored signal starts its run", async () => {
  const path = join(createProject(), "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/job-rules/store.db.gz"))));
  const store = await openStore(`sqlite://${path}`);
  onTestFinished(() => store.close());
  const startedAtMs = noteOf((await store.getRun("started"))!.state).startedAtMs!;
  const startAfter = async (elapsedMs: number) => {
    const offsetMs = startedAtMs + elapsedMs - Date.now();
    const clock = { monotonicMs: () => systemPorts.clock.monotonicMs(), wallMs: () => Date.now() + offsetMs };
    const app = createReplica({ graphs: { inbox, paced }, store, ports: { ...systemPorts, clock } });
    await app.start();
    return app;
  };
  {
    await using app = await startAfter(60_000);
    await app.graphs.inbox.run("first").signal("close");
    const nextId = passedRunIdOf((await store.getRun("first"))!.spec);
    await until(() => store.getRun(nextId), { what: "the run for the second message" });
    expect(await app.graphs.inbox.run(nextId).result()).toBe("second two");
    expect((await app.runs.get("waiting")).status).toBe("queued");
  }
  await using app = await startAfter(perMs);
  expect(await app.graphs.paced.run("waiting").result()).toBe("waiting");
});
