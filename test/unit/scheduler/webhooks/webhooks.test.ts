/** Delivers webhooks to a real server, and checks them with the Standard Webhooks reference library. */
import { createServer, type IncomingHttpHeaders, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { Webhook } from "standardwebhooks";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { webhookNetwork } from "../../../../adapters/cluster/transport/dns-pinned-webhook-network.ts";
import { AgentmaticError, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { RunResult, RunView } from "../../../../src/run/api/runs-api.ts";
import { configureOutbound } from "../../../../src/run/globals/outbound/outbound-guard.ts";
import { initialState } from "../../../../src/run/lifecycle/state-transitions.ts";
import type { RunRecord } from "../../../../src/run/run-record.ts";
import { storeWebhook } from "../../../../src/run/store/webhook-documents.ts";
import { Webhooks, type WebhooksOptions } from "../../../../src/scheduler/webhooks/webhooks.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { VirtualClock } from "../../../../src/testing/virtual-clock.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { listChannel, TestCluster } from "../../cluster/test-cluster.ts";
import { startCluster } from "../../server/runs-service/eu-cluster.ts";

const secret = `whsec_${Buffer.from("0123456789abcdef0123456789abcdef").toString("base64")}`;

let server: Server;
let url: string;
let received: { headers: IncomingHttpHeaders; body: string }[];
let status: number;

beforeEach(async () => {
  received = [];
  status = 204;
  server = createServer(async (request, response) => {
    received.push({ headers: request.headers, body: await text(request) });
    response.writeHead(status, status === 302 ? { location: "/elsewhere" } : {}).end();
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/done`;
});

afterEach(() => {
  server.closeAllConnections();
  server.close();
});

interface FakeRun {
  run?: RunView;
}

function recordOf(runId: string, { status }: RunView): RunRecord {
  return { spec: { runId, threadId: "t1" }, state: { ...initialState(null), status }, active: true } as RunRecord;
}

async function readResult({ state }: RunRecord): Promise<RunResult> {
  return { run: run(state.status), output: { text: "hello" }, interrupts: [] };
}

function createWebhooks(
  saver: MemorySaver,
  ended: FakeRun,
  clock: VirtualClock,
  options: Partial<WebhooksOptions> = {},
): Webhooks & { add(runId: string, url: string): Promise<void> } {
  const ports = { ...systemPorts, clock, timers: clock };
  const runs = { get: async (runId: string) => ended.run && recordOf(runId, ended.run), readResult };
  const enforcer = { isInside: () => true, ruleOf: async () => undefined };
  const add = (runId: string, target: string) => storeWebhook(saver, { runId, url: target }, options.ports ?? ports);
  const hosts = options.network ? {} : { hosts: [new URL(url).host, "silent.example", "hooks.example"] };
  return Object.assign(new Webhooks({ documents: saver, runs, enforcer, ports, secret, ...hosts, ...options }), {
    add,
  });
}

const run = (state: string): RunView => ({ runId: "r1", threadId: "t1", status: state }) as RunView;

/** Advances virtual time while the HTTP request proceeds in real time. */
async function advanceUntil(clock: VirtualClock, done: () => boolean | Promise<boolean>): Promise<void> {
  await until(
    async () => {
      await clock.advance(1_000);
      return await done();
    },
    { what: "the delivery" },
  );
}

test("delivers one correctly signed webhook when a run ends", async () => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  const ended: FakeRun = { run: run("running") };
  const all = [createWebhooks(saver, ended, clock), createWebhooks(saver, ended, clock)];
  await all[0]!.add("r1", url);
  for (const webhooks of all) webhooks.start();
  await clock.advance(60_000);
  expect(received).toEqual([]);
  ended.run = run("succeeded");
  await advanceUntil(clock, async () => (await all[0]!.list()).length === 0);
  expect(received.length).toBe(1);
  const [{ headers, body }] = received as [(typeof received)[number]];
  expect(headers["webhook-id"]).toBe("r1");
  // `verify()` would check the virtual timestamp against the real clock, so compare signatures instead.
  const signature = new Webhook(secret).sign("r1", new Date(Number(headers["webhook-timestamp"]) * 1_000), body);
  expect(headers["webhook-signature"]).toBe(signature);
  expect(JSON.parse(body)).toMatchObject({
    type: "run.succeeded",
    data: { run: { runId: "r1" }, output: { text: "hello" } },
  });
  for (const webhooks of all) await webhooks.close();
});

test.each([503, 302])("retries status %i with backoff for about a day, then gives up", async (statusCode) => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  // The wall clock jumps to each retry, which spares a day of polls.
  let wallMs = 0;
  const ports = { ...systemPorts, timers: clock, clock: { ...systemPorts.clock, wallMs: () => wallMs } };
  const webhooks = createWebhooks(saver, { run: run("failed") }, clock, { ports });
  status = statusCode;
  await webhooks.add("r1", url);
  webhooks.onRunEnded("r1", url);
  await until(
    async () => {
      const [pending] = await webhooks.list();
      if (!pending?.problem?.includes(String(statusCode))) return !pending;
      wallMs = pending.nextMs;
      await clock.advance(10_000);
      return false;
    },
    { what: "the last attempt", timeoutMs: 20_000 },
  );
  expect(received.length).toBe(18);
  const seconds = received.map(({ headers }) => Number(headers["webhook-timestamp"]));
  const hours = (seconds.at(-1)! - seconds[0]!) / 3_600;
  expect(hours).toBeGreaterThan(19);
  expect(hours).toBeLessThan(33);
  expect(new Set(received.map(({ headers }) => headers["webhook-id"]))).toEqual(new Set(["r1"]));
  await webhooks.close();
});

test("an unresponsive receiver does not delay deliveries to others", async () => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  const silent = "http://silent.example/done";
  let hungRequests = 0;
  const webhooks = createWebhooks(saver, { run: run("succeeded") }, clock, {
    fetch: async (to, init) => {
      if (to !== silent) return await fetch(to, init);
      hungRequests++;
      return await new Promise<never>((_, reject) => {
        init!.signal!.addEventListener("abort", () => reject(init!.signal!.reason));
      });
    },
  });
  for (let i = 0; i < 20; i++) await webhooks.add(`a${i}`, silent);
  await webhooks.add("r1", url);
  for (let i = 0; i < 20; i++) webhooks.onRunEnded(`a${i}`, silent);
  webhooks.onRunEnded("r1", url);
  // Virtual time is stopped, so the hung requests never time out.
  await until(() => received.length === 1, { what: "the delivery to the responsive receiver" });
  expect(hungRequests).toBeLessThan(20);
  await webhooks.close();
});

test("keeps the URL of an unreachable receiver out of logs and status", async () => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  const logged: unknown[] = [];
  const ports = { ...systemPorts, clock, timers: clock, logger: { log: (...line: unknown[]) => logged.push(line) } };
  const webhooks = createWebhooks(saver, { run: run("succeeded") }, clock, {
    ports,
    // Deno's fetch includes the URL in its error.
    fetch: async (to) => {
      throw new TypeError(`error sending request for url (${to})`, { cause: { code: "ECONNREFUSED" } });
    },
  });
  await webhooks.add("r1", "https://hooks.example/T0/secret-token");
  webhooks.onRunEnded("r1", url);
  await until(async () => (await webhooks.list())[0]?.problem?.includes("ECONNREFUSED"), { what: "the first attempt" });
  expect(JSON.stringify([logged, (await webhooks.list())[0]?.problem])).not.toContain("secret-token");
  await webhooks.close();
});

test("validates the URL and the secret", () => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  const webhooks = createWebhooks(saver, {}, clock, { hosts: ["hooks.example.com"] });
  for (const invalid of [
    "file:///etc/passwd",
    "nowhere",
    "https://user:secret@hooks.example.com",
    "https://other.example",
  ]) {
    expect(() => webhooks.checkUrl(invalid)).toThrow(invalidField("webhook"));
  }
  expect(() => createWebhooks(saver, {}, clock, { secret: "short" })).toThrow(invalidField("webhooks.secret"));
});

test.each([
  [undefined, false],
  ["us", false],
  ["eu", true],
])("a host in region %s gets the unredacted payload of an EU run: %s", async (region, isUnredacted) => {
  const mark = "4111-1111";
  const pays = new StateGraph({ log: listChannel() })
    .addNode("pay", ({ log }) => Promise.reject(new Error(`${log} is refused`)))
    .addEdge(START, "pay")
    .plan({ name: "pays" });
  const cluster = new TestCluster(pays);
  cluster.world.open = () => new MemorySaver({ store: cluster.world.store, region: "eu" });
  await cluster.addWorker("eu", { region: "eu" });
  const payloads: string[] = [];
  const send: typeof fetch = async (_, init) => {
    payloads.push(JSON.stringify([init!.headers, init!.body]));
    return new Response();
  };
  const regions = region === undefined ? {} : { regions: { "hooks.example.com": region } };
  const { coordinator } = cluster.addCoordinator({ region: "eu" });
  const runs = new RunsService(coordinator, {
    webhooks: { secret, hosts: ["hooks.example.com"], fetch: send, ...regions },
  });
  const context = { residency: { regions: ["eu"] }, correlationId: `c ${mark}`, caller: mark };
  const webhook = "https://hooks.example.com/done";
  await cluster.settle(
    runs.submit({ graph: "pays", runId: "r1", threadId: `t ${mark}`, input: { log: [mark] }, context, webhook }),
  );
  expect((await cluster.settle(runs.wait("r1"))).run.error?.message).toContain(mark);
  await cluster.settle(until(() => payloads.length === 1, { what: "the delivery" }));
  expect(payloads[0]).toContain("run.failed");
  expect(payloads[0]).toContain("NodeFailed");
  expect(payloads[0]!.includes(mark)).toBe(isUnredacted);
  runs.close();
});

test.each([
  ["eu", true],
  ["us", false],
])("a host that the host table places in %s gets content: %s", async (region, hasContent) => {
  using _ = configureOutbound({ hosts: { "*.example.com": region } });
  await using stack = new AsyncDisposableStack();
  const delivered = Promise.withResolvers<string>();
  const send: typeof fetch = async (_url, init) => {
    delivered.resolve(String(init!.body));
    return new Response();
  };
  const { runs } = await startCluster(stack, { webhooks: { secret, hosts: ["hooks.example.com"], fetch: send } });
  await runs.submit({ graph: "eu-only", input: { text: "sick note" }, webhook: "https://hooks.example.com/done" });
  expect((await delivered.promise).includes("sick note")).toBe(hasContent);
});

test("rejects invalid host regions", () => {
  const invalid: Record<string, string>[] = [{ "https://a.example": "eu" }, { "a.example": "" }];
  for (const regions of invalid)
    expect(() => createWebhooks(new MemorySaver(), {}, new VirtualClock(), { regions })).toThrow(
      errorWith("InvalidArgument", {}, "webhooks.regions"),
    );
});

test("a host name is resolved once and keeps its Host header", async () => {
  const lookups: string[] = [];
  const resolve = async (hostname: string) => {
    lookups.push(hostname);
    return ["127.0.0.1"];
  };
  const webhooks = createWebhooks(new MemorySaver(), { run: run("succeeded") }, new VirtualClock(), {
    network: { ...webhookNetwork, resolve, isPrivateHost: () => false },
  });
  const named = new URL(url.replace("127.0.0.1", "localhost"));
  await webhooks.add("r1", named.href);
  webhooks.onRunEnded("r1", url);
  await until(async () => (await webhooks.list()).length === 0, { what: "the delivery" });
  expect(lookups).toEqual(["localhost"]);
  expect(received).toMatchObject([{ headers: { host: named.host, "webhook-id": "r1" } }]);
  await webhooks.close();
});

test("without `hosts`, a private address is refused at submission", () => {
  const webhooks = createWebhooks(new MemorySaver(), {}, new VirtualClock(), { network: webhookNetwork });
  for (const target of [url, "http://localhost/done", "https://[fd00::1]/done"])
    expect(() => webhooks.checkUrl(target)).toThrow(errorWith("InvalidArgument", {}, "webhooks.hosts"));
  webhooks.checkUrl("https://hooks.example.com/done");
});

test.each(["http", "https"])("a name with one private address gets no post over %s", async (scheme) => {
  const network = { ...webhookNetwork, resolve: async () => ["11.0.0.1", "127.0.0.1"], post: vi.fn() };
  const webhooks = createWebhooks(new MemorySaver(), { run: run("succeeded") }, new VirtualClock(), { network });
  await webhooks.add("r1", `${scheme}://hooks.example/done`);
  webhooks.onRunEnded("r1", url);
  await until(async () => (await webhooks.list())[0]?.problem?.includes("private address"), { what: "the attempt" });
  expect((await webhooks.list())[0]!.problem).toContain("hooks.example");
  expect(network.post).not.toHaveBeenCalled();
  await webhooks.close();
});

test("the log names a host that is not listed, with its port but without the URL's path", async () => {
  const log = vi.fn();
  const options = { hosts: ["127.0.0.1"], ports: { ...systemPorts, logger: { log } } };
  const webhooks = createWebhooks(new MemorySaver(), { run: run("succeeded") }, new VirtualClock(), options);
  await webhooks.add("r1", url);
  webhooks.onRunEnded("r1", url);
  await until(() => log.mock.calls.length > 0, { what: "the refusal" });
  await webhooks.close();
  expect(JSON.stringify(log.mock.calls)).toContain(new URL(url).host);
  expect(JSON.stringify(log.mock.calls)).not.toContain("/done");
  expect(received).toEqual([]);
});

test.each([{ network: undefined }, { network: webhookNetwork, fetch }])("requires `hosts` with %o", (options) => {
  const create = () =>
    createWebhooks(new MemorySaver(), {}, new VirtualClock(), { ...options, hosts: undefined as never });
  expect(create).toThrow(invalidField("webhooks.hosts"));
});

test.each(["注文-1", "müller"])("percent-encodes the run ID %s", async (runId) => {
  const clock = new VirtualClock();
  const webhooks = createWebhooks(new MemorySaver(), { run: { ...run("succeeded"), runId } }, clock);
  await webhooks.add(runId, url);
  webhooks.onRunEnded(runId, url);
  await until(() => received.length > 0, { what: "the delivery" });
  await webhooks.close();
  const { headers, body } = received[0]!;
  const id = encodeURIComponent(runId);
  const signature = new Webhook(secret).sign(id, new Date(Number(headers["webhook-timestamp"]) * 1_000), body);
  expect(headers).toMatchObject({ "webhook-id": id, "webhook-signature": signature });
});

test("an unreadable run does not block the webhooks of other runs", async () => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  const stopped = createWebhooks(saver, { run: run("running") }, clock);
  for (const runId of ["corrupt", "r1"]) await stopped.add(runId, url);
  await stopped.close();
  const runs = {
    async get(runId: string) {
      if (runId === "corrupt") throw new AgentmaticError("DataLoss", "corrupt");
      return recordOf(runId, run("succeeded"));
    },
    readResult,
  };
  const webhooks = createWebhooks(saver, {}, clock, { runs });
  webhooks.start();
  await advanceUntil(clock, () => received.length > 0);
  await webhooks.close();
  expect(received[0]?.headers["webhook-id"]).toBe("r1");
});

test.each(["{", '{"format":1,"value":{}}'])("a corrupt webhook does not block the others: %s", async (json) => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  await saver.putDocument({ key: "webhook/a", version: "1", expected: null, value: new TextEncoder().encode(json) });
  const stopped = createWebhooks(saver, { run: run("running") }, clock);
  await stopped.add("r1", url);
  await stopped.close();
  const webhooks = createWebhooks(saver, { run: run("succeeded") }, clock);
  expect(await webhooks.list()).toHaveLength(1);
  webhooks.start();
  await advanceUntil(clock, () => received.length > 0);
  await webhooks.close();
});

test("does not call a host that was removed from `hosts` after the webhook was stored", async () => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  const stopped = createWebhooks(saver, { run: run("running") }, clock);
  await stopped.add("r1", url);
  await stopped.close();
  const webhooks = createWebhooks(saver, { run: run("succeeded") }, clock, { hosts: [] });
  webhooks.start();
  await advanceUntil(clock, async () => (await webhooks.list()).every(({ problem }) => problem));
  await webhooks.close();
  expect(received).toEqual([]);
});

test.each([
  { code: "InvalidArgument", maxSteps: -1 },
  { code: "InvalidArgument", webhook: "nowhere" },
  { code: "ResidencyViolation", context: { residency: "us" } },
  { code: "AlreadyExists", runId: "taken", input: { text: "other" } },
])("a submission that is rejected with $code leaves no webhook", async ({ code, ...fields }) => {
  await using stack = new AsyncDisposableStack();
  const { runs, saver } = await startCluster(stack, { webhooks: { secret, hosts: [new URL(url).host] } });
  await runs.submit({ graph: "g", runId: "taken" });
  await expect(runs.submit({ graph: "g", webhook: url, ...fields })).rejects.toMatchObject({ code });
  expect(await saver.listDocuments({ prefix: "webhook/", limit: 1 })).toEqual([]);
});

test.each([
  [{}, true],
  [{ caller: "acme" }, false],
  [{ user: "ada" }, false],
])("the webhook of a failed run of %j has a stack trace: %s", async (context, hasStack) => {
  await using stack = new AsyncDisposableStack();
  const body = Promise.withResolvers<unknown>();
  const fetch = async (_target: unknown, init?: RequestInit) => {
    body.resolve(init?.body);
    return new Response();
  };
  const { runs } = await startCluster(stack, { webhooks: { secret, hosts: [new URL(url).host], fetch } });
  const run = { graph: "g", threadId: "acme/t", input: { text: "twice" }, context };
  await runs.submit(run);
  await runs.submit({ ...run, runId: "acme/r", webhook: url });
  const { cause } = JSON.parse(String(await body.promise)).data.run.error;
  expect([cause.message, "stack" in cause]).toEqual(["already set to twice", hasStack]);
  expect(cause).not.toHaveProperty("encoded");
});

test("a run does not report to the URL that another submission left under its ID", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs, saver } = await startCluster(stack, { webhooks: { secret, hosts: [new URL(url).host] } });
  await storeWebhook(saver, { runId: "r1", url, createdAtMs: 1 }, systemPorts);
  await runs.wait((await runs.submit({ graph: "g", runId: "r1" })).runId);
  const clock = new VirtualClock();
  const webhooks = createWebhooks(saver, {}, clock, { runs: { get: (runId) => saver.getRun(runId), readResult } });
  webhooks.start();
  await advanceUntil(clock, async () => (await webhooks.list()).length === 0);
  await webhooks.close();
  expect(received).toEqual([]);
});

test.each(["first", "second"])("of two racing submissions, the accepted one gets the result: %s", async (winner) => {
  await using stack = new AsyncDisposableStack();
  const called = Promise.withResolvers<unknown>();
  const fetch = async (target: unknown) => {
    called.resolve(target);
    return new Response();
  };
  const { runs, saver } = await startCluster(stack, { webhooks: { secret, hosts: [new URL(url).host], fetch } });
  const admit = saver.admit.bind(saver);
  const pauseBeforeAdmission = async (name: string) => {
    const paused = Promise.withResolvers<() => void>();
    saver.admit = (admission) => new Promise<void>(paused.resolve).then(() => admit(admission));
    const submitting = runs.submit({ graph: "g", runId: "r1", input: { text: name }, webhook: `${url}?${name}` });
    return { submitting, resume: await paused.promise };
  };
  const first = await pauseBeforeAdmission("first");
  const second = await pauseBeforeAdmission("second");
  const [accepted, rejected] = winner === "first" ? [first, second] : [second, first];
  accepted.resume();
  await accepted.submitting;
  expect(await called.promise).toBe(`${url}?${winner}`);
  rejected.resume();
  await expect(rejected.submitting).rejects.toMatchObject({ code: "AlreadyExists" });
});

test("a repeated submission does not replace the URL of an accepted run", async () => {
  await using stack = new AsyncDisposableStack();
  status = 503;
  const { runs, saver } = await startCluster(stack, { webhooks: { secret, hosts: [new URL(url).host] } });
  for (const webhook of [url, `${url}?late`]) await runs.submit({ graph: "g", runId: "r1", threadId: "t1", webhook });
  expect(await createWebhooks(saver, {}, new VirtualClock()).list()).toMatchObject([{ url }]);
});

test("stops retrying when every write of a webhook conflicts", async () => {
  const saver = new MemorySaver();
  const webhooks = createWebhooks(saver, {}, new VirtualClock());
  await webhooks.add("r1", url);
  let writes = 0;
  // The second code ends an unbounded loop, so that the test fails instead of hanging.
  saver.putDocument = () => Promise.reject(new AgentmaticError(++writes < 1_000 ? "Conflict" : "Internal", "injected"));
  await expect(webhooks.add("r1", url)).rejects.toMatchObject({ code: "Conflict" });
  await webhooks.close();
});
