// Runs dnsmasq on a free loopback port, with records that the test can change.

import { Resolver } from "node:dns/promises";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findProgram } from "../../../scripts/install/debs.ts";
import { freePort } from "../free-port.ts";
import { type Child, start } from "../process.ts";
import { requireTool } from "../tools.ts";
import { until } from "../wait.ts";

/** Debian and Ubuntu packages for dnsmasq and its less common libraries. */
export const dnsDebs: readonly string[] = [
  "dnsmasq-base",
  "libnetfilter-conntrack3",
  "libnfnetlink0",
  "libnftables1",
  "libnftnl11",
  "libxtables12",
  "libjansson4",
  "libmnl0",
];

export function findDns(): ReturnType<typeof findProgram> {
  return findProgram(join(import.meta.dirname, "..", "..", "..", "tools", "dns"), "dnsmasq");
}

/** Addresses by name, and `name,target,port,priority` for each SRV record. */
export interface Zone {
  readonly hosts: Readonly<Record<string, readonly string[]>>;
  readonly services?: readonly string[];
}

const versionRecordName = "edition.test";

/** Resolves only `*.test` names. */
export class DnsServer implements AsyncDisposable {
  readonly address: string;
  readonly #program: NonNullable<ReturnType<typeof findDns>>;
  readonly #folder: string = mkdtempSync(join(tmpdir(), "agentmatic-dns-"));
  #zone: Zone;
  #version = 0;
  #child: Child | undefined;

  private constructor(port: number, zone: Zone) {
    const program = requireTool("dns", findDns);
    this.#program = program;
    this.address = `127.0.0.1:${port}`;
    this.#zone = zone;
  }

  static async start(zone: Zone): Promise<DnsServer> {
    const server = new DnsServer(await freePort(), zone);
    await server.start();
    return server;
  }

  async start(): Promise<void> {
    this.#write();
    const [host, port] = this.address.split(":");
    const flags = [
      "--keep-in-foreground",
      "--conf-file=/dev/null",
      "--pid-file=",
      "--no-resolv",
      "--no-hosts",
      "--bind-interfaces",
      `--listen-address=${host}`,
      `--port=${port}`,
      "--local=/test/",
      `--addn-hosts=${this.#hosts}`,
      ...(this.#zone.services ?? []).map((record) => `--srv-host=${record}`),
      // Otherwise dnsmasq drops root privileges and cannot read the folder.
      ...(process.getuid?.() === 0 ? ["--user=root"] : []),
    ];
    this.#child = await start(this.#program.path, flags, { env: this.#program.env });
    await this.#waitForReload();
  }

  /** Replaces the address records without downtime. Changing SRV records needs a restart. */
  async setHosts(hosts: Zone["hosts"]): Promise<void> {
    this.#zone = { ...this.#zone, hosts };
    this.#write();
    this.#child?.signal("SIGHUP");
    await this.#waitForReload();
  }

  async stop(): Promise<void> {
    await this.#child?.kill();
    this.#child = undefined;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
    rmSync(this.#folder, { recursive: true, force: true });
  }

  get #hosts(): string {
    return join(this.#folder, "hosts");
  }

  #write(): void {
    this.#version++;
    const entries = [...Object.entries(this.#zone.hosts), [versionRecordName, [this.#versionAddress]] as const];
    const lines = entries.flatMap(([name, list]) => list.map((address) => `${address} ${name}`));
    writeFileSync(this.#hosts, `${lines.join("\n")}\n`);
  }

  /** dnsmasq reloads asynchronously, so this polls a marker record that holds the hosts file's version. */
  async #waitForReload(): Promise<void> {
    const resolver = new Resolver({ timeout: 500, tries: 1 });
    resolver.setServers([this.address]);
    const isLoaded = async () =>
      (await resolver.resolve4(versionRecordName).catch(() => []))[0] === this.#versionAddress;
    await until(isLoaded, { what: () => `dnsmasq to load its records. Output: ${this.#child?.output}` });
  }

  get #versionAddress(): string {
    return `127.1.${this.#version >> 8}.${this.#version & 255}`;
  }
}
