/** A signal or a run narrows a thread's rule while a worker outside the new rule has the thread's claim. */
import { expect, test } from "vitest";
import type { NodeContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import { LocalRunner } from "../../../../src/engine/local/local-runner.ts";
import { AgentmaticError, MemorySaver, type Saver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { RunRequest } from "../../../../src/run/runner-interface.ts";
import type { Mail } from "../../../../src/run/store/thread-claim-types.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

const [eu, us] = ["eu-west-1", "us-east-1"];

const refusal = errorWith("Unavailable", { reason: "excluded-reader" });
const restrictedRun = {
  runId: "next",
  input: encodeValue({ log: ["restricted"] }),
  context: { residency: { regions: [eu] } },
};
const steering = { settings: encodeValue({ steering: true }) };

/** Records what a worker fetches, and lets a test delay or fail a read on its way to the store. */
class ReadSpy {
  fetched = "";
  before: (key: string) => unknown = () => undefined;

  wrap(saver: Saver): Saver {
    const readMail = async (threadId: string) => {
      await this.before("mail");
      return this.#record(await saver.waits.readMail(threadId));
    };
    return overrideMethods<Saver>(saver, {
      waits: overrideMethods(saver.waits, { readMail }),
      claim: async (request) => {
        const claim = await saver.claim(request);
        if (claim.mail) this.#record(claim.mail);
        return claim;
      },
      getDocument: async (key) => {
        await this.before(key);
        const document = await saver.getDocument(key);
        this.fetched += new TextDecoder().decode(document?.value);
        return document;
      },
      listRuns: async (query) => {
        await this.before("runs");
        const runs = await saver.listRuns(query);
        this.fetched += runs.map(({ spec }) => new TextDecoder().decode(spec.input)).join();
        return runs;
      },
    });
  }

  #record(mail: Mail): Mail {
    this.fetched += mail.messages.map(({ data }) => new TextDecoder().decode(data)).join();
    return mail;
  }

  delay(delayedKey: string) {
    const { promise, resolve } = Promise.withResolvers<void>();
    const read = { hasStarted: false, release: resolve };
    this.before = async (key) => {
      if (key !== delayedKey) return;
      read.hasStarted = true;
      await promise;
    };
    return read;
  }
}

/** Only the worker in `firstRegion` is running at first. */
async function startCluster(
  onStep: (region: string, name: string, context: NodeContext) => unknown,
  request: Partial<RunRequest> = {},
  firstRegion = us,
) {
  const graphIn = (region: string) => stepsGraph((name, context) => onStep(region, name, context));
  const cluster = new TestCluster(graphIn(firstRegion));
  const spy = new ReadSpy();
  cluster.world.open = () => new MemorySaver({ store: cluster.world.store, region: eu });
  const connect = cluster.world.saver.bind(cluster.world);
  cluster.world.saver = (caller) => (caller.name === firstRegion ? spy.wrap(connect(caller)) : connect(caller));
  const { proc } = await cluster.addWorker(firstRegion, { region: firstRegion });
  const { coordinator } = cluster.addCoordinator({ region: eu, workers: [firstRegion, eu] });
  const service = new RunsService(coordinator);
  service.startTimers();
  await cluster.settle(coordinator.start(cluster.request(request)));
  const signal = (payload: string, context = {}) =>
    cluster.settle(service.api.signal({ threadId: "t", name: "go", payload, context }));
  const submitRestricted = (fields: Partial<RunRequest> = {}) =>
    cluster.settle(coordinator.start(cluster.request({ ...restrictedRun, ...fields })));
  const addEuWorker = () => cluster.addWorker(eu, { region: eu, graphs: [graphIn(eu)] });
  return { cluster, proc, spy, signal, submitRestricted, addEuWorker };
}

test.each(["succeeds", "fails"])(
  "the run moves at the next superstep boundary if the read of the rule %s",
  async (read) => {
    const steps: string[] = [];
    const gate = Promise.withResolvers<void>();
    const { cluster, spy, signal, addEuWorker } = await startCluster(async (region, name) => {
      steps.push(`${name} in ${region}`);
      await gate.promise;
    });
    await cluster.until(() => steps.length === 1);
    await signal("restricted", { residency: "eu" });
    if (read === "fails") spy.before = () => Promise.reject(new AgentmaticError("Unavailable", "down"));
    gate.resolve();
    await addEuWorker();
    await cluster.until(() => steps.length === 3);
    expect(steps).toEqual([`one in ${us}`, `two in ${eu}`, `three in ${eu}`]);
  },
);

test("a node gets a signal only under the rule that came with it", async () => {
  const received: string[] = [];
  const { cluster, proc, spy, signal, addEuWorker } = await startCluster(async (region, name, context) => {
    if (name !== "one") return;
    const payloads = await Promise.all([context.waitForSignal("go"), context.waitForSignal("go")]);
    received.push(`${payloads} in ${region}`);
  });
  await cluster.advance(10_000);
  let isClaiming = false;
  cluster.world.onCall = (caller, name) => {
    if (caller !== proc || name !== "claim" || isClaiming) return;
    isClaiming = true;
    proc.pause();
  };
  await signal("open");
  await cluster.until(() => isClaiming);
  await signal("restricted", { residency: "eu" });
  proc.resume();
  await cluster.advance(1_000);
  await addEuWorker();
  await cluster.until(() => received.length > 0);
  expect(received).toEqual([`open,restricted in ${eu}`]);
  expect(spy.fetched).not.toContain("restricted");
});

test.each(["finishes", "dies"])(
  "a signal is refused until an excluded worker that is reading the messages %s",
  async (end) => {
    const { cluster, proc, spy, signal } = await startCluster((_region, _name, context) => context.waitForSignal("go"));
    await cluster.advance(10_000);
    const read = spy.delay("mail");
    await signal("open");
    await cluster.until(() => read.hasStarted);
    await signal("allowed", { residency: ["eu", "us"] });
    for (const _try of [1, 2]) await expect(signal("restricted", { residency: "eu" })).rejects.toThrow(refusal);
    if (end === "dies") proc.kill();
    else read.release();
    await cluster.advance(end === "dies" ? 30_000 : 1_000);
    await signal("restricted", { residency: "eu" });
    expect(spy.fetched).not.toContain("restricted");
  },
);

test.each([
  ["eu-north-1", "sync"],
  [us, "exit"],
])(
  "an attempt in %s with durability %s finishes without fetching a message that excludes it",
  async (region, durability) => {
    const steps: string[] = [];
    const gate = Promise.withResolvers<void>();
    const onStep = async (where: string) => {
      steps.push(where);
      await gate.promise;
    };
    const settings = encodeValue({ steering: true, durability });
    const { cluster, spy, submitRestricted } = await startCluster(onStep, { settings }, region);
    await cluster.until(() => steps.length === 1);
    await submitRestricted(steering);
    gate.resolve();
    await cluster.until(() => cluster.runState().status === "succeeded");
    expect(steps).toEqual([region, region, region]);
    expect(spy.fetched).not.toContain("restricted");
    expect(cluster.world.store.documents.has("reader/t")).toBe(false);
  },
);

test.each<Partial<RunRequest>>([{}, { whenBusy: "hold" }, { whenBusy: "interrupt" }, { kind: "update" }])(
  "a run with %j is refused while an excluded worker is reading the queue",
  async (fields) => {
    const gate = Promise.withResolvers<void>();
    const { cluster, spy, submitRestricted } = await startCluster(() => gate.promise, steering);
    const read = spy.delay("runs");
    gate.resolve();
    await cluster.until(() => read.hasStarted);
    await expect(submitRestricted(fields)).rejects.toThrow(refusal);
    read.release();
    await cluster.advance(1_000);
    await submitRestricted(fields);
    expect(spy.fetched).not.toContain("restricted");
  },
);

test("an attempt without a cluster finishes without fetching a message that excludes it", async () => {
  const [started, gate] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const plan = stepsGraph(() => {
    started.resolve();
    return gate.promise;
  });
  const [saver, spy] = [new MemorySaver({ region: eu }), new ReadSpy()];
  const request = new TestCluster(plan).request(steering);
  const first = await new LocalRunner({ plan, saver: spy.wrap(saver), ports: systemPorts, region: us }).start(request);
  await started.promise;
  const next = await new LocalRunner({ plan, saver, ports: systemPorts, region: eu }).start({
    ...request,
    ...restrictedRun,
  });
  gate.resolve();
  expect(await Promise.all([first.end, next.end])).toMatchObject([{ status: "succeeded" }, { status: "succeeded" }]);
  expect(spy.fetched).not.toContain("restricted");
});
