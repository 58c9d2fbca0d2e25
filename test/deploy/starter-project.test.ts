/** Takes a project from `init` to an image, and runs it as the packaged chart and the Compose files describe. */
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest";
import { toolchains } from "../../bin/init/toolchains.ts";
import { configure, shell } from "../e2e/package/starter-project.ts";
import { root } from "../support/imports.ts";
import type { Child } from "../support/process.ts";
import { createProject } from "../support/project.ts";
import { requireProgram } from "../support/tools.ts";
import { until } from "../support/wait.ts";
import { ContainerHost, type ContainerSpec } from "./support/container-host.ts";
import { type ControlPlane, startControlPlane } from "./support/control-plane.ts";
import { type Image, ImageStore } from "./support/image-store.ts";
import { type PackedPackage, packPackage } from "./support/packed-package.ts";

vi.setConfig({ testTimeout: 400_000, hookTimeout: 900_000 });

const apiToken = "api-token-of-the-deployment-test";
const workerToken = "worker-token-of-the-deployment-test";
const resources = new AsyncDisposableStack();
let images: ImageStore;
let packed: PackedPackage;
let kubernetes: ControlPlane;
let chart: string;

beforeAll(async () => {
  images = resources.use(new ImageStore());
  packed = resources.use(await packPackage());
  kubernetes = resources.use(await startControlPlane());
  chart = join(packed.folder, "package/deploy/helm/agentmatic");
});

afterAll(() => resources.disposeAsync());

describe.each(["node", "bun", "deno"] as const)("the image of a new %s project", (runtime) => {
  let cwd: string;
  let image: Image;

  beforeAll(async () => {
    cwd = join(packed.folder, runtime);
    await shell(packed.folder, `${packed.agentmatic} init ${runtime} --runtime ${runtime}`);
    await shell(cwd, toolchains[runtime].install);
    configure(cwd, `API_TOKEN=${apiToken}`, `WORKER_TOKEN=${workerToken}`, "POSTGRES_PASSWORD=replaced");
    configure(cwd, "AGENTMATIC_REGION=eu-west-1", "REFUND_DELAY_MS=3000");
    images.provideBaseOf(readFileSync(join(cwd, "Dockerfile"), "utf8"));
    await shell(cwd, `${packed.agentmatic} build --image ${runtime}-agents:1 --with ${images.tool}`);
    image = images.open(`${runtime}-agents:1`);
    return () => image[Symbol.dispose]();
  });

  it("runs as the chart's pods", async () => {
    expect(existsSync(join(image.rootfs, "app/.env"))).toBe(false);
    const host = await ContainerHost.open(image, 3);
    const namespace = kubernetes.createNamespace(runtime);
    const tokens = `operator ${apiToken} read,run\nserver ${workerToken} read,run,work`;
    namespace.createSecret("agentmatic-store", { url: `${host.databaseUrl}?agentmatic_region=eu-west-1` });
    namespace.createSecret("agentmatic-tokens", { token: workerToken, tokens });
    namespace.createSecret("settings", { REFUND_DELAY_MS: "3000" });
    const values = [
      ...[`image.repository=${runtime}-agents`, "image.tag=1", "replicas=2", "region=eu-west-1", "otlpEndpoint="],
      ...["server.enabled=true", "server.replicas=1", "envFrom[0].secretRef.name=settings"],
      ...["ingress.enabled=true", "ingress.host=agents.example"],
    ];
    namespace.helm("install", "agents", chart, `--set=${values}`);

    const pods = [
      ...(await namespace.podsOf("agentmatic-worker", 2)),
      ...(await namespace.podsOf("agentmatic-server", 1)),
    ];
    for (const address of host.addresses.slice(0, 2))
      host.addName(`agentmatic-worker.${runtime}.svc.cluster.local`, address);
    const started: Child[] = [];
    for (const [index, pod] of pods.entries()) {
      const [address, container] = [host.addresses[index]!, pod.containers[0]!];
      expect(container.image).toBe(`${runtime}-agents:1`);
      for (const step of pod.initContainers ?? [])
        expect(await host.complete(address, namespace.resolve(pod, step))).toMatch(/postgres/);
      started.push(await host.start(address, namespace.resolve(pod, container)));
      await host.waitUntilReady(address, started[index]!, container.readinessProbe!.httpGet);
    }
    await expectRefundToSurviveKill(host.url(host.addresses[2]!, 9095), started.slice(0, 2));
    await askForRefund(host.url(host.addresses[2]!, 9095), "waiting");
    for (const child of started.filter(({ exitStatus }) => !exitStatus))
      expect(await child.stop(40_000), child.output).toEqual({ code: 0, signal: null });

    const hook = namespace.admitJob(chart, "templates/check-job.yaml", [...values, "check.enabled=true"]);
    const report = await host.complete(host.addresses[2]!, namespace.resolve(hook, hook.containers[0]!));
    expect(report).toMatch(/PASSED: 1 unfinished run.* 1 checked/);
  });

  it("runs as the services of compose.production.yaml", async () => {
    const host = await ContainerHost.open(image, 3);
    const service = readCompose(cwd, "compose.production.yaml", host);
    expect(JSON.stringify(service("worker"))).not.toContain(apiToken);
    const [serverAddress = "", ...workerAddresses] = host.addresses;
    await host.complete(serverAddress, service("migrate"));
    const workers = await Promise.all(workerAddresses.map((at) => startWorker(host, at, "worker", service("worker"))));
    await host.waitUntilReady(serverAddress, await host.start(serverAddress, service("server")));
    await expectRefundToSurviveKill(host.url(serverAddress, 9095), workers);
  });

  it("builds from its own Dockerfile, and runs as the services of compose.yaml", async () => {
    await shell(cwd, `${images.tool} build --tag ${runtime}-local:1 .`);
    const local = resources.use(images.open(`${runtime}-local:1`));
    expect(existsSync(join(local.rootfs, "app/.env"))).toBe(false);
    const host = await ContainerHost.open(local, 3);
    const service = readCompose(cwd, "compose.yaml", host);
    await Promise.all([1, 2].map((n) => startWorker(host, host.addresses[n]!, `worker-${n}`, service(`worker-${n}`))));
    const backend = await host.start(host.addresses[0]!, service("backend"));
    await backend.line(/Listening on/, { timeoutMs: 120_000 });
    const reply = await call(`${host.url(host.addresses[0]!, 3000)}/threads/42/messages`, { text: "Refund order 7" });
    expect(reply).toMatchObject({ approvals: [{ tool: "refund" }] });
  });
});

it.each(["e90907e", "892e0b95"])("adds servers to a release of the chart at %s with --reuse-values", async (commit) => {
  const old = createProject();
  await shell(root, `git archive ${commit}:deploy | tar -xC ${old}`);
  const namespace = kubernetes.createNamespace(`from-${commit}`);
  namespace.helm("install", "agents", join(old, "helm/agentmatic"), "--set=replicas=1");
  namespace.helm("upgrade", "agents", chart, "--reuse-values", "--set=server.enabled=true");
  const [pod] = await namespace.podsOf("agentmatic-server", 2);
  expect(pod!.containers[0]).toMatchObject({
    command: ["agentmatic", "serve"],
    args: expect.arrayContaining([`--dns=agentmatic-worker.from-${commit}.svc.cluster.local:9090`]),
  });
});

/** Approves an EU run's refund through the server, and kills the worker that starts it. */
async function expectRefundToSurviveKill(server: string, workers: readonly Child[]): Promise<void> {
  expect((await fetch(`${server}/runs`)).status).toBe(401);
  expect(await (await fetch(`${server}/console/`)).text()).toContain("<script");
  await askForRefund(server, "42");
  const second = await call(`${server}/threads/42/resume`, { answer: { approved: true } });
  const busy = await until(() => workers.find(({ output }) => output.includes("Refunding")), { what: "the refund" });
  await busy.kill();
  expect(JSON.stringify(await call(`${server}/runs/${second.runId}/result`))).toContain("Order 7 is refunded.");
}

/** Leaves an EU run waiting for its approval. */
async function askForRefund(server: string, threadId: string): Promise<void> {
  const input = { messages: [{ role: "user", content: "Refund order 7" }] };
  const { runId } = await call(`${server}/runs`, { graph: "support", threadId, context: { residency: "eu" }, input });
  expect(JSON.stringify(await call(`${server}/runs/${runId}/result`))).toContain('"interrupted"');
}

async function call(url: string, body?: object): Promise<{ readonly runId?: string }> {
  const headers = { authorization: `Bearer ${apiToken}`, "content-type": "application/json" };
  const response = await fetch(url, { headers, ...(body && { method: "POST", body: JSON.stringify(body) }) });
  const text = await response.text();
  expect(response.ok, text).toBe(true);
  return JSON.parse(text);
}

async function startWorker(host: ContainerHost, address: string, name: string, spec: ContainerSpec): Promise<Child> {
  host.addName(name, address);
  const worker = await host.start(address, spec);
  await host.waitUntilReady(address, worker);
  return worker;
}

interface ComposeService {
  readonly entrypoint: string[] | null;
  readonly command: string[] | null;
  readonly environment: Record<string, string>;
  readonly configs?: { readonly source: string; readonly target: string }[];
}

/** Has Docker Compose resolve a file, and replaces its Postgres with the test's database. */
function readCompose(cwd: string, file: string, host: ContainerHost): (name: string) => ContainerSpec {
  const { path } = requireProgram("compose", "docker-compose");
  const json = execFileSync(path, ["--file", file, "config", "--format=json"], { cwd, encoding: "utf8" });
  const { services, configs } = JSON.parse(json.replace(/postgres:\/\/[^?"]+/g, host.databaseUrl));
  return (name) => {
    const { entrypoint, command, environment, configs: mounts = [] }: ComposeService = services[name];
    const files = Object.fromEntries(mounts.map(({ source, target }) => [target, configs[source].content]));
    return { entrypoint, args: command, env: environment, files, writable: ["/tmp"] };
  };
}
