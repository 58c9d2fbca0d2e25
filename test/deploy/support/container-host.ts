/** Runs commands inside images as a container runtime would: unprivileged, read-only, and each with its own address. */
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, onTestFinished } from "vitest";
import { serverHost, VirtualNetwork } from "../../e2e/cluster/support/virtual-network.ts";
import { createDatabase } from "../../support/postgres.ts";
import { type Child, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { until } from "../../support/wait.ts";
import type { Image } from "./image-store.ts";

export interface ContainerSpec {
  readonly entrypoint?: readonly string[] | null | undefined;
  readonly args?: readonly string[] | null | undefined;
  readonly env: Readonly<Record<string, string>>;
  /** The content of read-only files, by path. */
  readonly files?: Readonly<Record<string, string>>;
  readonly writable?: readonly string[];
  readonly user?: string;
}

export class ContainerHost {
  /** An empty database, as containers reach it. */
  readonly databaseUrl: string;
  readonly #network: VirtualNetwork;
  readonly #image: Image;
  readonly #names = ["127.0.0.1 localhost"];

  private constructor(image: Image, network: VirtualNetwork, databaseUrl: string) {
    this.#image = image;
    this.#network = network;
    this.databaseUrl = databaseUrl;
  }

  /** Opens a network without internet access for the current test. */
  static async open(image: Image, size: number): Promise<ContainerHost> {
    const url = new URL(await createDatabase());
    const network = await VirtualNetwork.open(size, { hostPorts: [3000, 9090, 9091, 9095], localServers: [url.host] });
    onTestFinished(() => network[Symbol.asyncDispose]());
    url.hostname = serverHost;
    return new ContainerHost(image, network, url.href);
  }

  get addresses(): readonly string[] {
    return this.#network.hosts;
  }

  /** Makes a name resolve in containers that start later. */
  addName(name: string, address: string): void {
    this.#names.push(`${address} ${name}`);
  }

  url(address: string, port: number): string {
    return `http://${this.#network.proxyFor(`${address}:${port}`).address}`;
  }

  async start(address: string, spec: ContainerSpec): Promise<Child> {
    const { rootfs, config } = this.#image;
    const [uid, gid] = (spec.user ?? config.User).split(":");
    const env = [...config.Env, "HOME=/", ...Object.entries(spec.env).map(([name, value]) => `${name}=${value}`)];
    const command = [...(spec.entrypoint ?? config.Entrypoint), ...(spec.args ?? (spec.entrypoint ? [] : config.Cmd))];
    const enterImage = [
      "unshare",
      `--root=${rootfs}`,
      `--wd=${config.WorkingDir}`,
      `--setuid=${uid}`,
      `--setgid=${gid}`,
    ];
    // The network's user namespace has no user but root.
    const enterNetwork = this.#network.on(address).filter((arg) => arg !== "-U");
    const script = [...this.#prepareMounts(spec), 'exec "$@"'].join("\n");
    const child = await start("setsid", [
      ...[...enterNetwork, "unshare", "--mount", "sh", "-ec", script, "sh"],
      ...[...enterImage, "/usr/bin/env", "-i", ...env, ...command],
    ]);
    onTestFinished(async () => {
      // A command such as `npm start` has children of its own.
      if (!child.exitStatus) process.kill(-child.pid, "SIGKILL");
      await child.exited;
    });
    return child;
  }

  /** Runs a container that must succeed, and returns its output. */
  async complete(address: string, spec: ContainerSpec): Promise<string> {
    const child = await this.start(address, spec);
    expect((await child.exited).code, child.output).toBe(0);
    return child.output;
  }

  async waitUntilReady(address: string, child: Child, { port, path } = { port: 9091, path: "/readyz" }): Promise<void> {
    const isReady = async () => {
      expect(child.exitStatus, child.output).toBeUndefined();
      return (await fetch(this.url(address, port) + path).catch(() => undefined))?.ok;
    };
    await until(isReady, { what: () => `${path} at ${address}: ${child.output}`, everyMs: 250, timeoutMs: 120_000 });
  }

  #prepareMounts({ files, writable = [] }: ContainerSpec): string[] {
    const { rootfs } = this.#image;
    const resolver = {
      "/etc/hosts": `${this.#names.join("\n")}\n`,
      "/etc/host.conf": "multi on\n",
      "/etc/resolv.conf": "",
    };
    const mounted = { ...files, ...resolver };
    const source = createProject(mounted);
    for (const path of Object.keys(mounted)) {
      mkdirSync(dirname(join(rootfs, path)), { recursive: true });
      writeFileSync(join(rootfs, path), "");
    }
    return [
      `mount --bind -o ro "${rootfs}" "${rootfs}"`,
      `mount -t proc proc "${rootfs}/proc"`,
      `mount --rbind /dev "${rootfs}/dev"`,
      ...writable.map((path) => `mount -t tmpfs tmpfs "${rootfs}${path}"`),
      ...Object.keys(mounted).map((path) => `mount --bind -o ro "${source}${path}" "${rootfs}${path}"`),
    ];
  }
}
