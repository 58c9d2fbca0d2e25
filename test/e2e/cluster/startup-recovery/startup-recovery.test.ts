import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { openStore } from "../../../../adapters/open-store/open-store-from-url.ts";
import { AgentmaticError, MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { Schedules } from "../../../../src/scheduler/schedules/schedules.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { start } from "../../../support/process.ts";
import { sharedRedis } from "../../../support/redis.ts";
import { abandonWaits, untilPause } from "../../../support/runs/until-pause.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { sampled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { defineReminder } from "./reminder.ts";

const stores = {
  postgres: createDatabase,
  redis: async () => `${await sharedRedis()}?agentmatic_prefix=${crypto.randomUUID()}`,
};
const cases = runtimes().flatMap((runtime, row) =>
  sampled(Object.entries(stores), 1, row).map(([kind, create]) => ({ runtime, kind, create })),
);

test.concurrent.each(cases)(
  "an idle $runtime.name application wakes a run and fires a schedule in $kind, and still exits by itself",
  async ({ runtime, create }) => {
    const store = await create();
    await using cleanup = new AsyncDisposableStack();
    const saver = cleanup.adopt(await openStore(store), (opened) => opened.close());
    const worker = await serveWorker({ listen: "127.0.0.1:0", store, graphs: [defineReminder({})], drainMs: 0 });
    cleanup.defer(async () => void (await worker.close()));
    await saver.setup();
    const earlier = defineReminder({ checkpointer: saver });
    await untilPause(earlier, {}, { threadId: "t" });
    await abandonWaits(earlier);
    const schedules = new Schedules({ documents: saver, runs: { submit: vi.fn() }, ports: systemPorts });
    await schedules.close();
    await schedules.put({
      scheduleId: "needs-webhooks",
      atMs: 1,
      run: { graph: "reminder", webhook: `http://${refusingAddress}` },
    });
    await schedules.put({ scheduleId: "due", atMs: 2, run: { graph: "reminder", threadId: "scheduled" } });

    const script = join(import.meta.dirname, "application.ts");
    const { cmd, args } = runtime.command([script, formatAddress(worker.address), refusingAddress]);
    await using application = await start(cmd, args, { env: { AGENTMATIC_STORE: store } });
    const isAwake = async () => (await earlier.getState({ threadId: "t" }))?.values === "reminded";
    await until(isAwake, { everyMs: 200, what: () => `the wake-up: ${application.output}` });
    await until(() => earlier.getState({ threadId: "scheduled" }), { everyMs: 200, what: "the scheduled run" });
    expect(await schedules.list({ scheduleId: "needs-webhooks" })).toMatchObject([{ nextMs: 1 }]);
    application.signal("SIGINT");
    expect(await until(() => application.exitStatus, { what: "the exit" })).toMatchObject({ code: 0 });
  },
  90_000,
);

test.each([
  { when: "the store is down at first", options: { recoverOnStart: true }, attempts: 2 },
  { when: "the process is a worker", options: {}, attempts: 0 },
  { when: "it is turned off", options: { recoverOnStart: false }, attempts: 0 },
  { when: "the project is being built", options: { recoverOnStart: true }, script: "build", attempts: 0 },
])("connects $attempts times if $when", async ({ options, script = "start", attempts }) => {
  await using cleanup = new AsyncDisposableStack();
  vi.stubEnv("npm_lifecycle_event", script);
  cleanup.defer(() => void vi.unstubAllEnvs());
  const ports = virtualPorts();
  const checkpointer = Object.defineProperty(new MemorySaver(), "kind", { value: "shared" });
  const setup = vi.spyOn(checkpointer, "setup").mockRejectedValue(new AgentmaticError("Unavailable", "down"));
  await using cluster = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [refusingAddress],
    ports,
    ...options,
  });
  const graphs = [defineReminder({ checkpointer, cluster })];
  await (await serveWorker({ listen: "127.0.0.1:0", store: new MemorySaver(), graphs, drainMs: 0 })).close();
  await ports.advance(5_000);
  expect(setup).toHaveBeenCalledTimes(attempts);
});
