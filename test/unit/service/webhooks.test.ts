/** Delivers webhooks to a real server, and checks them with the Standard Webhooks reference library. */
import { createServer, type IncomingHttpHeaders, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { Webhook } from "standardwebhooks";
import { afterEach, beforeEach, expect, test } from "vitest";
import { webhookNetwork } from "../../../adapters/cluster/webhook-network.ts";
import { MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { RunResult, RunView } from "../../../src/run/runs-api.ts";
import { RunsService } from "../../../src/service/runs-service.ts";
import { Webhooks, type WebhooksOptions } from "../../../src/service/webhooks/webhooks.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import { until } from "../../support/wait.ts";
import { listChannel, TestCluster } from "../cluster/test-cluster.ts";

const secret = `whsec_${Buffer.from("0123456789abcdef0123456789abcdef").toString("base64")}`;

let server: Server;
let url: string;
let heard: { headers: IncomingHttpHeaders; body: string }[];
let status: number;

beforeEach(async () => {
  heard = [];
  status = 204;
  server = createServer(async (request, response) => {
    heard.push({ headers: request.headers, body: await text(request) });
    response.writeHead(status, status === 302 ? { location: "/elsewhere" } : {}).end();
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/done`;
});

afterEach(() => {
  server.closeAllConnections();
  server.close();
});

interface Ended {
  run?: RunView;
  asked?: () => void;
}

function hooks(
  saver: MemorySaver,
  ended: Ended,
  clock: VirtualClock,
  options: Partial<WebhooksOptions> = {},
): Webhooks {
  const ports = { ...systemPorts, clock, timers: clock };
  const runs = {
    get: async () => {
      if (ended.run) return ended.run;
      throw Object.assign(new Error("no such run"), { code: "NotFound", name: "AgentmaticError" });
    },
    wait: async (): Promise<RunResult> => {
      ended.asked?.();
      return { run: ended.run!, output: { text: "hello" }, interrupts: [] };
    },
  };
  const enforcer = { isInside: () => true, ruleOf: async () => undefined };
  return new Webhooks({ documents: saver, runs, enforcer, ports, secret, ...options });
}

const run = (state: string): RunView => ({ runId: "r1", threadId: "t1", status: state }) as RunView;

/** Advances virtual time while the HTTP request proceeds in real time. */
async function passing(clock: VirtualClock, done: () => boolean | Promise<boolean>): Promise<void> {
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
  const ended: Ended = { run: run("running") };
  const all = [hooks(saver, ended, clock), hooks(saver, ended, clock)];
  await all[0]!.add("r1", url);
  for (const one of all) one.start();
  await clock.advance(60_000);
  expect(heard).toEqual([]);
  ended.run = run("succeeded");
  await passing(clock, async () => (await all[0]!.list()).length === 0);
  expect(heard.length).toBe(1);
  const [{ headers, body }] = heard as [(typeof heard)[number]];
  expect(headers["webhook-id"]).toBe("r1");
  // `verify()` would check the virtual timestamp against the real clock, so compare signatures instead.
  const signature = new Webhook(secret).sign("r1", new Date(Number(headers["webhook-timestamp"]) * 1_000), body);
  expect(headers["webhook-signature"]).toBe(signature);
  expect(JSON.parse(body)).toMatchObject({
    type: "run.succeeded",
    data: { run: { runId: "r1" }, output: { text: "hello" } },
  });
  for (const one of all) await one.close();
});

test.each([503, 302])(
  "retries status %i with backoff for about a day, then gives up",
  async (answer) => {
    const [saver, clock] = [new MemorySaver(), new VirtualClock()];
    // The wall clock jumps to each retry, which spares a day of polls.
    let wallMs = 0;
    const ports = { ...systemPorts, timers: clock, clock: { ...systemPorts.clock, wallMs: () => wallMs } };
    const one = hooks(saver, { run: run("failed") }, clock, { ports });
    status = answer;
    await one.add("r1", url);
    one.onRunEnded("r1");
    await until(
      async () => {
        const [pending] = await one.list();
        if (!pending?.problem?.includes(String(answer))) return !pending;
        wallMs = pending.nextMs;
        await clock.advance(10_000);
        return false;
      },
      { what: "the last attempt", timeoutMs: 20_000 },
    );
    expect(heard.length).toBe(18);
    const seconds = heard.map(({ headers }) => Number(headers["webhook-timestamp"]));
    const hours = (seconds.at(-1)! - seconds[0]!) / 3_600;
    expect(hours).toBeGreaterThan(19);
    expect(hours).toBeLessThan(33);
    expect(new Set(heard.map(({ headers }) => headers["webhook-id"]))).toEqual(new Set(["r1"]));
    await one.close();
  },
);

test("an unresponsive receiver does not delay deliveries to others", async () => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  const silent = "http://silent.example/done";
  let asked = 0;
  const one = hooks(saver, { run: run("succeeded") }, clock, {
    fetch: async (to, init) => {
      if (to !== silent) return await fetch(to, init);
      asked++;
      return await new Promise<never>((_, reject) => {
        init!.signal!.addEventListener("abort", () => reject(init!.signal!.reason));
      });
    },
  });
  for (let i = 0; i < 20; i++) await one.add(`a${i}`, silent);
  await one.add("r1", url);
  for (let i = 0; i < 20; i++) one.onRunEnded(`a${i}`);
  one.onRunEnded("r1");
  // Virtual time is stopped, so the hung requests never time out.
  await until(() => heard.length === 1, { what: "the delivery to the responsive receiver" });
  expect(asked).toBeLessThan(20);
  await one.close();
});

test("keeps the URL of an unreachable receiver out of logs and status", async () => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  const logged: unknown[] = [];
  const ports = { ...systemPorts, clock, timers: clock, logger: { log: (...line: unknown[]) => logged.push(line) } };
  const one = hooks(saver, { run: run("succeeded") }, clock, {
    ports,
    // Deno's fetch includes the URL in its error.
    fetch: async (to) => {
      throw new TypeError(`error sending request for url (${to})`);
    },
  });
  await one.add("r1", "https://hooks.example/T0/secret-token");
  one.onRunEnded("r1");
  await until(async () => (await one.list())[0]?.problem !== undefined, { what: "the first attempt" });
  expect(JSON.stringify([logged, (await one.list())[0]?.problem])).toMatch(/^(?!.*secret-token).*cannot be reached/);
  await one.close();
});

test("validates the URL before storing anything", async () => {
  const [saver, clock] = [new MemorySaver(), new VirtualClock()];
  const one = hooks(saver, {}, clock, { hosts: ["hooks.example.com"] });
  for (const wrong of [
    "file:///etc/passwd",
    "nowhere",
    "https://user:secret@hooks.example.com",
    "https://other.example",
  ]) {
    await expect(one.add("r1", wrong)).rejects.toMatchObject({ code: "InvalidArgument" });
  }
  expect(await one.list()).toEqual([]);
  expect(() => hooks(saver, {}, clock, { secret: "short" })).toThrow("webhooks.secret");
});

test.each([
  [undefined, false],
  ["us", false],
  ["eu", true],
])("a host in region %s gets the unredacted payload of an EU run: %s", async (region, whole) => {
  const mark = "4111-1111";
  const pays = new StateGraph({ log: listChannel() })
    .addNode("pay", ({ log }) => Promise.reject(new Error(`${log} is refused`)))
    .addEdge(START, "pay")
    .plan({ name: "pays" });
  const stage = new TestCluster(pays);
  stage.world.open = () => new MemorySaver({ store: stage.world.store, region: "eu" });
  await stage.worker("eu", { region: "eu" });
  const told: string[] = [];
  const send: typeof fetch = async (_, init) => {
    told.push(JSON.stringify([init!.headers, init!.body]));
    return new Response();
  };
  const regions = region === undefined ? {} : { regions: { "hooks.example.com": region } };
  const { coordinator } = stage.lead({ region: "eu" });
  const runs = new RunsService(coordinator, { webhooks: { secret, fetch: send, ...regions } });
  const context = { residency: { regions: ["eu"] }, correlationId: `c ${mark}`, caller: mark };
  const webhook = "https://hooks.example.com/done";
  await stage.do(
    runs.submit({ graph: "pays", runId: "r1", threadId: `t ${mark}`, input: { log: [mark] }, context, webhook }),
  );
  expect((await stage.do(runs.wait("r1"))).run.error?.message).toContain(mark);
  await stage.do(until(() => told.length === 1, { what: "the delivery" }));
  expect(told[0]).toContain("run.failed");
  expect(told[0]).toContain("NodeFailed");
  expect(told[0]!.includes(mark)).toBe(whole);
  runs.close();
});

test("rejects invalid host regions", () => {
  const wrong: Record<string, string>[] = [{ "https://a.example": "eu" }, { "a.example": "" }];
  for (const regions of wrong)
    expect(() => hooks(new MemorySaver(), {}, new VirtualClock(), { regions })).toThrow("webhooks.regions");
});

test("a host name is resolved once and keeps its Host header", async () => {
  const lookups: string[] = [];
  const resolve = async (hostname: string) => {
    lookups.push(hostname);
    return ["127.0.0.1"];
  };
  const one = hooks(new MemorySaver(), { run: run("succeeded") }, new VirtualClock(), {
    network: { ...webhookNetwork, resolve },
  });
  const named = new URL(url.replace("127.0.0.1", "localhost"));
  await one.add("r1", named.href);
  one.onRunEnded("r1");
  await until(async () => (await one.list()).length === 0, { what: "the delivery" });
  expect(lookups).toEqual(["localhost"]);
  expect(heard).toMatchObject([{ headers: { host: named.host, "webhook-id": "r1" } }]);
  await one.close();
});
