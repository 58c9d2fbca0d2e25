// Runs a temporary etcd cluster on free loopback ports.
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findProgram } from "../../../scripts/install/debs.ts";
import { freePort } from "../free-port.ts";
import { type Child, start } from "../process.ts";
import { requireTool } from "../tools.ts";
import { until } from "../wait.ts";

/** The Debian and Ubuntu package. */
export const etcdDebs: readonly string[] = ["etcd-server"];
const startTimeoutMs = 20_000;

/** Looks in tools/etcd, then on PATH. */
export function findEtcd(): ReturnType<typeof findProgram> {
  return findProgram(join(import.meta.dirname, "..", "..", "..", "tools", "etcd"), "etcd");
}

/** Command-line flags by name, added to the defaults. */
export type EtcdFlags = Readonly<Record<string, string>>;

export class EtcdServer {
  readonly port: number;
  readonly url: string;
  readonly #metricsUrl: string;
  readonly #dataDir: string;
  readonly #flags: readonly string[];
  #child: Child | undefined;

  constructor(flags: EtcdFlags) {
    this.url = flags["advertise-client-urls"]!;
    this.port = Number(new URL(this.url).port);
    this.#metricsUrl = flags["listen-metrics-urls"]!;
    this.#dataDir = flags["data-dir"]!;
    this.#flags = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
  }

  /** Starts the server, or restarts it with the same data and port. */
  async start(): Promise<void> {
    const program = requireTool("etcd", findEtcd);
    this.#child = await start(program.path, this.#flags, { env: program.env });
  }

  /** Waits until the server is healthy, which requires a quorum. */
  async ready(): Promise<void> {
    const what = () => `etcd to become healthy. Output: ${this.#child?.output.slice(-2_000)}`;
    await until(() => this.#isHealthy(), { what, timeoutMs: startTimeoutMs, everyMs: 50 });
  }

  /** Simulates a crash. */
  async kill(): Promise<void> {
    await this.#child?.kill();
    this.#child = undefined;
  }

  /** Kills the server and deletes its data. */
  async wipe(): Promise<void> {
    await this.kill();
    rmSync(this.#dataDir, { recursive: true, force: true });
  }

  signal(signal: NodeJS.Signals): void {
    this.#child?.signal(signal);
  }

  /** Calls an endpoint of etcd's JSON gateway, such as `kv/compaction`. */
  async post(path: string, body: Readonly<Record<string, unknown>>, token = ""): Promise<Record<string, unknown>> {
    const headers: Record<string, string> = token ? { authorization: token } : {};
    const response = await fetch(`${this.url}/v3/${path}`, { method: "POST", headers, body: JSON.stringify(body) });
    const value = (await response.json()) as Record<string, unknown>;
    if (!response.ok) throw new Error(`etcd request ${path} failed: ${JSON.stringify(value)}`);
    return value;
  }

  async #isHealthy(): Promise<boolean> {
    try {
      const response = await fetch(`${this.#metricsUrl}/health`, { signal: AbortSignal.timeout(1_000) });
      return ((await response.json()) as { health: string }).health === "true";
    } catch {
      return false;
    }
  }
}

export class EtcdCluster implements AsyncDisposable {
  readonly servers: readonly EtcdServer[];
  readonly #folder: string;

  constructor(servers: readonly EtcdServer[], folder: string) {
    this.servers = servers;
    this.#folder = folder;
  }

  get endpoints(): readonly string[] {
    return this.servers.map(({ url }) => url);
  }

  async leader(): Promise<EtcdServer> {
    const checks = this.servers.map(async (server) => {
      const { header, leader } = await server.post("maintenance/status", {});
      return (header as { member_id: string }).member_id === leader;
    });
    const isLeader = await Promise.all(checks);
    const found = this.servers.find((_, index) => isLeader[index]);
    if (!found) throw new Error("etcd has no leader");
    return found;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.servers.map((server) => server.kill()));
    rmSync(this.#folder, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Starts `size` servers and waits until they are healthy. */
export async function startEtcd(size = 1, extraFlags: EtcdFlags = {}): Promise<EtcdCluster> {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-etcd-"));
  const freeAddress = async () => `127.0.0.1:${await freePort()}`;
  const names = Array.from({ length: size }, (_, index) => `n${index}`);
  const peers = await Promise.all(names.map(async () => `http://${await freeAddress()}`));
  const servers = await Promise.all(
    names.map(async (name, index) => {
      const client = `${extraFlags["cert-file"] ? "https" : "http"}://${await freeAddress()}`;
      return new EtcdServer({
        name,
        "data-dir": join(folder, name),
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-metrics-urls": `http://${await freeAddress()}`,
        "listen-peer-urls": peers[index]!,
        "initial-advertise-peer-urls": peers[index]!,
        "initial-cluster": names.map((member, at) => `${member}=${peers[at]}`).join(),
        logger: "zap",
        "log-level": "error",
        ...extraFlags,
      });
    }),
  );
  const cluster = new EtcdCluster(servers, folder);
  try {
    for (const server of servers) await server.start();
    for (const server of servers) await server.ready();
  } catch (error) {
    await cluster[Symbol.asyncDispose]();
    throw error;
  }
  return cluster;
}
