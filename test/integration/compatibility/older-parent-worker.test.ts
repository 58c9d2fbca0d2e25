// @isolate loads another release of the package
/** A worker of release 0.3 starts a child in the EU, and is still executing the parent when the child ends or asks. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../src/cluster/worker/worker.ts";
import * as current from "../../../src/mod.ts";
import type { Dialer } from "../../../src/run/worker-protocol-types.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { checkoutRelease } from "../../support/releases.ts";
import { until } from "../../support/wait.ts";
import { loadPublicApi } from "./checkout.ts";

const folder = checkoutRelease("0.3.0");
const released: typeof current = await loadPublicApi(folder, ["."]);
const ReleasedWorker: typeof Worker = (await import(join(folder, "src/worker/worker.ts"))).Worker;
const [eu, us] = ["eu-west-1", "us-east-1"];

function createDialer(workers: ReadonlyMap<string, Worker>): Dialer {
  return {
    dial: (address) => ({
      describe: () => workers.get(address)!.endpoint.describe(),
      link: (outbound, signal) => workers.get(address)!.endpoint.link(outbound, signal),
      execute: (run, signal) => workers.get(address)!.endpoint.execute(run, signal),
      close: async () => {},
    }),
  };
}

test.each(["result", "question"])("only a newer worker inside the rule gets the child's %s", async (kind) => {
  await using stack = new AsyncDisposableStack();
  const saver = Object.assign(new current.MemorySaver({ region: eu }), { shared: true });
  const otherWork = Promise.withResolvers<void>();
  const workers = new Map<string, Worker>();
  const fetched: Record<string, string> = { [eu]: "", [us]: "" };
  let parentStarts = 0;

  const addWorker = async (api: typeof current, WorkerClass: typeof Worker, region: string) => {
    const child = api.entrypoint({ name: "child", version: "1" }, (_: unknown, ctx) =>
      kind === "result" ? "secret" : ctx.interrupt("secret"),
    );
    const parent = api.entrypoint({ name: "parent", version: "1" }, (_: unknown, ctx) => {
      parentStarts++;
      return Promise.all([ctx.runChild(child, {}, { residency: "eu" }), ctx.task("work", () => otherWork.promise)]);
    });
    const getDocument = async (key: string) => {
      const document = await saver.getDocument(key);
      fetched[region] += new TextDecoder().decode(document?.value);
      if (/"type":"(end|questions)"/.test(fetched[us]!)) otherWork.resolve();
      return document;
    };
    const spied = overrideMethods<current.Saver>(saver, { getDocument });
    const worker = new WorkerClass({ graphs: [parent.plan, child.plan], saver: spied, ports: api.systemPorts, region });
    await worker.start();
    stack.defer(() => worker.drain(0));
    workers.set(region, worker);
  };
  const dialer = createDialer(workers);
  // The parent stays busy until the coordinator has held the child's outcome back, or the older worker has seen it.
  const log = (...entry: unknown[]) =>
    void (/child/i.test(JSON.stringify(entry)) && entry[0] === "warn" && otherWork.resolve());
  const ports = { ...current.systemPorts, logger: { log } };

  await addWorker(released, ReleasedWorker, us);
  const service = new RunsService(
    stack.use(new CoordinatorCore({ saver, dialer, workers: [us, eu], region: eu, ports })),
  );
  stack.defer(() => service.close());
  service.startTimers();
  await service.api.submit({ graph: "parent", runId: "r", threadId: "t", input: {} });
  await until(() => parentStarts > 0, { what: "the parent to start" });
  await addWorker(current, Worker, eu);

  await until(() => Object.values(fetched).join().includes("secret"), {
    what: "the parent to get the child's outcome",
  });
  expect(fetched[us]).not.toContain("secret");
  expect(await saver.getDocument("residency/t")).toBeDefined();
});

test("an older worker inside the rule gets the result while it executes the parent", async () => {
  await using stack = new AsyncDisposableStack();
  const saver = Object.assign(new current.MemorySaver({ region: eu }), { shared: true });
  const child = released.entrypoint({ name: "child", version: "1" }, () => "result");
  const parent = released.entrypoint({ name: "parent", version: "1" }, (_: unknown, ctx) => {
    const childEnded = Promise.withResolvers<void>();
    const result = ctx.runChild(child, {}, { residency: "eu" }).finally(childEnded.resolve);
    return Promise.all([result, ctx.task("show-progress", () => childEnded.promise)]).then(([output]) => output);
  });
  const worker = new ReleasedWorker({
    graphs: [parent.plan, child.plan],
    saver,
    ports: released.systemPorts,
    region: eu,
  });
  await worker.start();
  stack.defer(() => worker.drain(0));
  const dialer = createDialer(new Map([[eu, worker]]));
  const service = new RunsService(
    stack.use(new CoordinatorCore({ saver, dialer, workers: [eu], region: eu, ports: current.systemPorts })),
  );
  stack.defer(() => service.close());
  service.startTimers();
  await service.api.submit({ graph: "parent", runId: "r", threadId: "t", input: {} });
  expect((await service.api.wait("r")).output).toBe("result");
});
