/** Real pinned workers. Every host is a loopback server, declared in the EU, in the US or not at all. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { connectRuns } from "../../../../adapters/cluster/mod.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { bundled } from "../../../support/bundle.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { freePort } from "../../../support/free-port.ts";
import { startRecordingServer } from "../../../support/network/recording-server.ts";
import { run } from "../../../support/process.ts";
import { type Runtime, runtimes } from "../../../support/runtimes.ts";
import { isLong, sampled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { Cluster, type StoreKind } from "../../cluster/support/cluster.ts";

const region = "eu-west-1";
const graphs = join(import.meta.dirname, "pinned-graphs.ts");
const program = join(import.meta.dirname, "../../../../bin/agentmatic-worker.ts");
const [node, deno, bun] = runtimes() as [Runtime, Runtime, Runtime];

async function setUp(stack: AsyncDisposableStack, kind: StoreKind) {
  const [eu, us] = [stack.use(await startRecordingServer()), stack.use(await startRecordingServer())];
  const cluster = stack.use(await Cluster.open(kind, { region }));
  const env = { AGENTMATIC_OUTBOUND_GUARD: "pinned", AGENTMATIC_HOST_REGIONS: `${eu.host}=eu,${us.host}=us` };
  const agentmatic = async (...args: string[]) => {
    const options = { cwd: cluster.folder, env: { ...env, AGENTMATIC_STORE: cluster.url, AGENTMATIC_REGION: region } };
    return (await run(process.execPath, ["--no-warnings", bundled("bin/agentmatic.ts"), ...args], options)).output;
  };
  return { eu, us, cluster, env, agentmatic, worker: { program, graphs, region } };
}

async function send(runs: RunsApi, url: string, ...regions: string[]) {
  const context = regions.length > 0 ? { residency: { regions } } : {};
  const { runId } = await runs.submit({ graph: "send", input: url, context });
  const { run: ended } = await runs.wait(runId);
  return ended.error?.code ?? ended.status;
}

const setUps: [StoreKind, string, Runtime][] = [
  ["postgres", "bun", bun],
  ["redis", "deno", deno],
  ["s3", "node", node],
];

test.each(sampled(setUps, 1, 2))(
  "a pinned worker reaches its %s store and nothing outside its zone on %s",
  async (kind, _, runtime) => {
    await using stack = new AsyncDisposableStack();
    const { eu, us, cluster, env, agentmatic, worker } = await setUp(stack, kind);
    const background = await startRecordingServer().then((server) => stack.use(server));
    const { address, child } = await cluster.startWorker({
      ...worker,
      runtime,
      env: { ...env, BACKGROUND_URL: background.url },
    });
    const coordinator = cluster.coordinator([address], { region });
    await cluster.ready(coordinator, 1);
    expect(await send(coordinator.runs, eu.url, "eu")).toBe("succeeded");
    await until(() => child.output.includes(`Host ${background.host}`), { what: "the refusal of the timer" });
    expect(await send(coordinator.runs, us.url, "eu")).toBe("ResidencyViolation");
    expect([eu, us, background].map(({ requests }) => requests.length)).toEqual([1, 0, 0]);

    expect(await agentmatic("audit", "--since", "1h")).toMatch(/NOT SEEN.*pinned.*child processes/);
    expect(await agentmatic("doctor", "--workers", address)).toMatch(/mode is pinned[\s\S]*does not see/);
  },
);

test("a pinned worker gets only runs whose rule is within its zone", async () => {
  await using stack = new AsyncDisposableStack();
  const { us, cluster, env, worker } = await setUp(stack, "sqlite");
  const [pinned, other] = await Promise.all([cluster.startWorker({ ...worker, env }), cluster.startWorker(worker)]);
  const alone = cluster.coordinator([pinned.address], { region });
  await cluster.ready(alone, 1);
  for (const rule of [[], ["eu", "us"]])
    await expect(send(alone.runs, us.url, ...rule)).rejects.toThrow(errorWith("ResidencyViolation", {}, "pinned"));
  expect(await send(alone.runs, us.url, region)).toBe("ResidencyViolation");

  const both = cluster.coordinator([pinned.address, other.address], { region });
  await cluster.ready(both, 2);
  for (let count = 0; count < 6; count++) expect(await send(both.runs, us.url)).toBe("succeeded");
});

test("AGENTMATIC_RESIDENCY alone pins a worker", async () => {
  await using stack = new AsyncDisposableStack();
  const { us, cluster, worker } = await setUp(stack, "sqlite");
  const { child } = await cluster.startWorker({
    ...worker,
    env: { AGENTMATIC_RESIDENCY: "eu", BACKGROUND_URL: us.url },
  });
  await until(() => child.output.includes(`Host ${us.host}`), { what: "the refusal of the timer" });
  expect(us.requests).toEqual([]);
});

test.each(["", "127.0.0.1:4318=us"])(
  "a pinned worker does not start with a collector and the hosts %j",
  async (hosts) => {
    const args = [program, "--graphs", graphs, "--store", "memory:", "--listen", "127.0.0.1:0", "--region", region];
    const env = {
      AGENTMATIC_RESIDENCY: "eu",
      AGENTMATIC_HOST_REGIONS: hosts,
      OTEL_EXPORTER_OTLP_ENDPOINT: "http://127.0.0.1:4318",
    };
    const { code, output } = await run(process.execPath, args, { env });
    expect([code, output]).toEqual([2, expect.stringContaining("127.0.0.1:4318=REGION")]);
  },
);

test("a pinned worker advises outsideRun() only where that would help", async () => {
  await using stack = new AsyncDisposableStack();
  const { eu, us, cluster, env, worker } = await setUp(stack, "sqlite");
  const coordinator = cluster.coordinator([(await cluster.startWorker({ ...worker, env })).address], { region });
  await cluster.ready(coordinator, 1);
  const { runs } = coordinator;
  const errorOf = async (input: string) => {
    const { runId } = await runs.submit({ graph: "send", input, context: { residency: { regions: [region] } } });
    return (await runs.wait(runId)).run.error;
  };
  const code = "ResidencyViolation";
  expect(await errorOf(us.url)).toMatchObject({ code, message: expect.not.stringContaining("outsideRun") });
  // Only the run's narrower rule excludes this host.
  expect(await errorOf(eu.url)).toMatchObject({ code, message: expect.stringContaining("outsideRun") });
});

test("a worker outside AGENTMATIC_RESIDENCY does not start", async () => {
  const args = [program, "--graphs", graphs, "--store", "memory:", "--listen", "127.0.0.1:0", "--region", "us-east-1"];
  const { code, output } = await run(process.execPath, args, { env: { AGENTMATIC_RESIDENCY: "eu" } });
  expect([code, output]).toEqual([2, expect.stringMatching(/us-east-1.*AGENTMATIC_RESIDENCY/)]);
});

test("a pinned worker needs a region", async () => {
  const args = [program, "--graphs", graphs, "--store", "memory:", "--listen", "127.0.0.1:0"];
  const { code, output } = await run(process.execPath, args, { env: { AGENTMATIC_OUTBOUND_GUARD: "pinned" } });
  expect([code, output]).toEqual([2, expect.stringContaining("--region")]);
});

test.runIf(isLong)("pinned peers reach each other, and bind every run to their default rule", async () => {
  await using stack = new AsyncDisposableStack();
  const { eu, us, cluster, env, worker } = await setUp(stack, "sqlite");
  const peers = await Promise.all([1, 2, 3].map(async () => `127.0.0.1:${await freePort()}`));
  await Promise.all(
    peers.map((listen, index) => {
      const flags = ["--peers", peers.join(), "--id", listen, "--data-dir", join(cluster.folder, `peer-${index}`)];
      return cluster.startWorker({ ...worker, env, listen, flags: [...flags, "--residency", "eu"] });
    }),
  );
  const runs = stack.use(connectRuns(peers, { region }));
  await expect.poll(() => send(runs, eu.url)).toBe("succeeded");
  expect(await send(runs, us.url)).toBe("ResidencyViolation");
  expect(us.requests).toEqual([]);
});

test("a pinned server reaches its own workers", async () => {
  await using stack = new AsyncDisposableStack();
  const { eu, us, cluster, env } = await setUp(stack, "sqlite");
  const listen = `127.0.0.1:${await freePort()}`;
  const flags = ["--listen", listen, "--store", cluster.url, "--workers", "1", "--region", region, "--residency", "eu"];
  const server = await cluster.spawn([join(program, "../agentmatic.ts"), "serve", graphs, ...flags], env, [], bun);
  await server.line(/listening on/, { timeoutMs: 90_000 });
  // On Bun, the server passes HTTP/1.1 to a loopback port of its own.
  expect((await fetch(`http://${listen}/workers`)).status).toBe(200);
  const runs = stack.use(connectRuns(listen, { region }));
  expect([await send(runs, eu.url), await send(runs, us.url)]).toEqual(["succeeded", "ResidencyViolation"]);
  expect(us.requests).toEqual([]);
});

test("Deno enforces the allow list even with the guard off", async () => {
  await using stack = new AsyncDisposableStack();
  const { eu, us, cluster, agentmatic, worker } = await setUp(stack, "postgres");
  const listen = `127.0.0.1:${await freePort()}`;
  const flags = await agentmatic("residency", "allow-list", "--format", "deno", "--listen", listen);
  const permissions = ["--no-prompt", "--allow-env", "--allow-read", ...flags.trim().split(" ")];
  const runtime: Runtime = {
    name: "deno",
    command: (args) => ({ cmd: deno.command([]).cmd, args: ["run", ...permissions, ...args] }),
  };
  await cluster.startWorker({ ...worker, listen, runtime, env: { AGENTMATIC_OUTBOUND_GUARD: "off" } });
  const coordinator = cluster.coordinator([listen], { region });
  await cluster.ready(coordinator, 1);
  expect(await send(coordinator.runs, eu.url, "eu")).toBe("succeeded");
  expect(await send(coordinator.runs, us.url, "eu")).toBe("NodeFailed");
  expect(us.requests).toEqual([]);
});

test("on Bun, a pinned process refuses to start after a client that it cannot guard has loaded", async () => {
  const source = `import "node-fetch";
    import { configureOutbound } from ${JSON.stringify(join(import.meta.dirname, "../../../../src/mod.ts"))};
    configureOutbound({ guard: "pinned" });`;
  const { code, output } = await run(bun.command([]).cmd, ["--eval", source]);
  expect([code, output]).toEqual([1, expect.stringMatching(/cannot check node-fetch.*--preload/)]);
});

test("on Bun, a pinned process refuses a WebSocket's proxy, and node-fetch follows an allowed redirect", async () => {
  await using proxy = await startRecordingServer();
  const source = `import { configureOutbound } from ${JSON.stringify(join(import.meta.dirname, "../../../../src/mod.ts"))};
    const server = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: ({ url }) =>
      url.endsWith("/old") ? new Response("moved", { status: 302, headers: { location: "/new" } }) : new Response("arrived") });
    configureOutbound({ guard: "pinned", hosts: { [server.url.host]: "eu" } });
    const [{ default: nodeFetch }, { default: Ws }] = [await import("node-fetch"), await import("ws")];
    const [url, proxy] = ["ws://" + server.url.host, ${JSON.stringify(proxy.url)}];
    const outcomes = [
      () => new WebSocket(url, { proxy }),
      () => new WebSocket(url, { proxy: { url: proxy } }),
      () => new Ws(url, [], { agent: { proxy: new URL(proxy) } }),
      () => new Ws(url, { agent: { connectOpts: { proxy } } }),
    ].map((open) => { try { open(); return "opened"; } catch (error) { return error.code; } });
    console.log("outcomes", [...outcomes, await (await nodeFetch(server.url + "old")).text()].join());
    process.exit(0);`;
  const { output } = await run(bun.command([]).cmd, ["--eval", source], { env: { AGENTMATIC_REGION: region } });
  expect(output).toContain(`outcomes ${"ResidencyViolation,".repeat(4)}arrived`);
  expect(proxy.requests).toEqual([]);
});
