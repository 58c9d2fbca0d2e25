/**
 * Runs the pods of deploy/kubernetes as processes, with their exact commands, ports, probes, variables and read-only
 * filesystems.
 */
import { mkdir, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { connectRuns } from "../../../../adapters/cluster/mod.ts";
import { bundled } from "../../../support/bundle.ts";
import { type Child, start } from "../../../support/process.ts";
import { until } from "../../../support/wait.ts";
import { type Container, kustomize, type PodSpec, type Probe, podOf } from "../../deploy/manifests.ts";
import { openMachineTopology, type Topology } from "../../peer/topology.ts";
import { relayResult, relayStart } from "../graphs.ts";
import { Cluster } from "../support/cluster.ts";
import { canIsolate } from "../support/virtual-network.ts";

const readyTimeoutMs = 90_000;
/** Three pods start six processes, and one pod is then restarted. */
const testTimeoutMs = 300_000;
const input = { rounds: 2, width: 2, ms: 5 };
const { sum } = relayResult(input);
const token = "as-long-as-a-token-has-to-be";
const region = "eu-west-1";

/** Mounts the pods' hosts file, makes everything except the listed folders read-only, and runs the command. */
const sandboxScript = `
mount --bind "$1" /etc/hosts; shift
while [ "$1" != -- ]; do mount --bind "$1" "$1"; shift; done; shift
mount -o remount,bind,ro /
exec "$@"`;

class Pods implements AsyncDisposable {
  readonly cluster: Cluster;
  readonly topology: Topology;
  readonly #spec: PodSpec;
  readonly #names: readonly string[];
  readonly #children: Child[] = [];

  private constructor(cluster: Cluster, topology: Topology, spec: PodSpec, names: readonly string[]) {
    this.cluster = cluster;
    this.topology = topology;
    this.#spec = spec;
    this.#names = names;
  }

  static async open(spec: PodSpec, names: readonly string[]): Promise<Pods> {
    const cluster = await Cluster.open("postgres");
    const topology = await openMachineTopology(names.length, [cluster.url]);
    const hosts = [...topology.network!.hosts.entries()].map(([at, host]) => `${host} ${names[at]}.agentmatic-worker`);
    await writeFile(join(cluster.folder, "hosts"), ["127.0.0.1 localhost", ...hosts, ""].join("\n"));
    return new Pods(cluster, topology, spec, names);
  }

  /** Runs the init containers, starts the worker and waits until all of its probes pass. */
  async start(name: string): Promise<Child> {
    for (const container of this.#spec.initContainers) {
      const child = await this.#run(name, container);
      expect(await child.exited, child.output).toEqual({ code: 0, signal: null });
    }
    const worker = this.#spec.containers[0]!;
    const child = await this.#run(name, worker);
    for (const probe of [worker.startupProbe!, worker.livenessProbe!, worker.readinessProbe!]) {
      const what = () => `${name} to pass ${probe.httpGet.path}. Output: ${child.output}`;
      await until(async () => (await this.probe(name, probe)) === 200, {
        what,
        timeoutMs: readyTimeoutMs,
        everyMs: 100,
      });
    }
    return child;
  }

  /** Returns the local address that forwards to a pod's port. */
  localAddress(name: string, port: number): string {
    const { network } = this.topology;
    return network!.proxyFor(`${network!.hosts[this.#names.indexOf(name)]}:${port}`).address;
  }

  async probe(name: string, { httpGet: { path, port } }: Probe): Promise<number> {
    return (await fetch(`http://${this.localAddress(name, port)}${path}`).catch(() => ({ status: 0 }))).status;
  }

  async #run(name: string, { args, env, volumeMounts = [] }: Container): Promise<Child> {
    const { folder, url } = this.cluster;
    // These match the secrets created in docs/deploy/containers.md.
    const secrets: Readonly<Record<string, string>> = {
      "agentmatic-store/url": this.topology.urlForPeers(url),
      "agentmatic-tokens/token": token,
      "agentmatic-tokens/tokens": `app ${token} read,run,work,admin`,
    };
    const fields: Readonly<Record<string, string>> = {
      "metadata.name": name,
      "metadata.labels['topology.kubernetes.io/region']": region,
    };
    // Each volume is a temporary folder, and nothing else is writable.
    const volumes = new Map(volumeMounts.map(({ mountPath }) => [mountPath, join(folder, name, mountPath)]));
    for (const volume of volumes.values()) await mkdir(volume, { recursive: true });
    for (const { name: mounted, mountPath } of volumeMounts) {
      const { secretName, items = [] } =
        this.#spec.volumes.find((candidate) => candidate.name === mounted)?.secret ?? {};
      for (const { key, path } of items) {
        await writeFile(join(volumes.get(mountPath)!, path), secrets[`${secretName}/${key}`]!);
      }
    }
    const values = env.map(({ name: variable, value, valueFrom }) => {
      const { secretKeyRef: { name: secret, key } = {}, fieldRef } = valueFrom ?? {};
      const resolved = value ?? fields[fieldRef?.fieldPath ?? ""] ?? secrets[`${secret}/${key}`];
      if (resolved === undefined) throw new Error(`No value, field or secret is defined for ${variable}.`);
      const [volume, hostPath] = [...volumes].find(([mountPath]) => resolved.startsWith(`${mountPath}/`)) ?? ["", ""];
      return [variable, hostPath + resolved.slice(volume.length)] as const;
    });
    const resolved = args.map((arg) => {
      const expanded = values.reduce((text, [variable, value]) => text.replaceAll(`$(${variable})`, value), arg);
      const [flag, path = ""] = expanded.split("=");
      return volumes.has(path) ? `${flag}=${volumes.get(path)}` : expanded;
    });
    const { network } = this.topology;
    const host = network!.hosts[this.#names.indexOf(name)]!;
    const [program = "", ...wrapperArgs] = [...network!.on(host), "unshare", "-m", "sh", "-ec", sandboxScript, "sh"];
    const command = [process.execPath, bundled("bin/agentmatic-worker.ts"), ...resolved];
    const child = await start(program, [...wrapperArgs, join(folder, "hosts"), ...volumes.values(), "--", ...command], {
      env: {
        // The image sets this variable.
        AGENTMATIC_GRAPHS: bundled("test/e2e/cluster/graphs.ts"),
        NODE_NO_WARNINGS: "1",
        NODE_COMPILE_CACHE: join(tmpdir(), "agentmatic-compile-cache"),
        ...Object.fromEntries(values),
      },
    });
    this.#children.push(child);
    return child;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#children.map((child) => child.kill()));
    await this.cluster.close();
    await this.topology[Symbol.asyncDispose]();
  }
}

describe.runIf(canIsolate)("pods", () => {
  test(
    "a worker pod starts from its manifest, executes a run and exits cleanly on SIGTERM",
    async () => {
      const spec = podOf(kustomize("overlays/workers"));
      await using pods = await Pods.open(spec, ["agentmatic-worker-a"]);
      const child = await pods.start("agentmatic-worker-a");
      const [grpc] = spec.containers[0]!.ports!;
      const coordinator = pods.cluster.coordinator([pods.localAddress("agentmatic-worker-a", grpc!.containerPort)], {
        token,
      });
      await pods.cluster.ready(coordinator, 1);
      await coordinator.runs.submit({ runId: "r", graph: "relay", input: { ...relayStart(input) } });
      expect(await coordinator.runs.wait("r")).toMatchObject({ output: { sum } });
      expect(coordinator.workers()).toMatchObject([{ info: { region } }]);
      child.signal("SIGTERM");
      expect(await child.exited, child.output).toEqual({ code: 0, signal: null });
    },
    testTimeoutMs,
  );

  test(
    "three peer pods discover each other by name and keep executing runs while one restarts on its volume",
    async () => {
      const manifests = kustomize("overlays/peers");
      const names = [0, 1, 2].map((index) => `agentmatic-worker-${index}`);
      await using pods = await Pods.open(podOf(manifests, "StatefulSet"), names);
      const [first, ...others] = await Promise.all(names.map((name) => pods.start(name)));
      await using runs = connectRuns(
        names.map((name) => pods.localAddress(name, 9090)),
        { token },
      );
      const submit = async (runId: string) => {
        await runs.submit({ runId, graph: "relay", input: { ...relayStart(input) } });
        expect(await runs.wait(runId)).toMatchObject({ output: { sum } });
      };
      await submit("before");
      first!.signal("SIGTERM");
      expect(await first!.exited, first!.output).toEqual({ code: 0, signal: null });
      await submit("meanwhile");
      await pods.start(names[0]!);
      await submit("after");
      expect(others.map(({ exitStatus }) => exitStatus)).toEqual([undefined, undefined]);
    },
    testTimeoutMs,
  );
});
