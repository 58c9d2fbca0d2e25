// The parts with locked manifests of their own, installed by the command that needs them.
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { findNetworkTools, networkDebs } from "../test/cluster/machines.ts";
import { browserDebs, findBrowser } from "../test/support/browser.ts";
import { dnsDebs, findDns } from "../test/support/dns.ts";
import { etcdDebs, findEtcd } from "../test/support/etcd.ts";
import { findGo, goDebs } from "../test/support/etcd-raft.ts";
import { findPgBouncer } from "../test/support/pgbouncer.ts";
import { findBinaries } from "../test/support/postgres-binaries.ts";
import { findRedis, redisDebs } from "../test/support/redis.ts";
import { findBinary } from "../test/support/runtimes.ts";
import { findGateway, gatewayDebs } from "../test/support/s3-binaries.ts";
import { root } from "./command.ts";
import { installConda } from "./conda.mjs";
import { findProgram, unpackDebs, withDependencies } from "./debs.ts";
import { installLocked, isInstalled } from "./locked.ts";

interface Tool {
  what: string;
  /** Its programs are conda-forge's, as `conda.mjs` lists them. */
  conda?: true;
  /** The system's packages that its programs come from, where this machine has none. */
  debs?: readonly string[];
  /** `debs` leaves out what they depend on. */
  withDependencies?: true;
  /** What a person can do where nothing came that works here; undefined if all is there. */
  missing(): string | undefined;
}

const tools: Record<string, Tool> = {
  runtimes: {
    what: "Deno and Bun, for the runtime tests, into tools/runtimes",
    missing: () => {
      const names = (["deno", "bun"] as const).filter((name) => !findBinary(name));
      return names.length > 0 ? `put ${names.join(" and ")} into PATH` : undefined;
    },
  },
  browser: {
    what: "a Chromium and Playwright, for tests of web pages, into tools/browser",
    debs: browserDebs,
    withDependencies: true,
    missing: () =>
      missingPackages("browser") ??
      (findBrowser()
        ? undefined
        : "put chromium or google-chrome into PATH, or run the command again where apt-get reaches Debian's mirror"),
  },
  postgres: {
    what: "a Postgres server, for the tests, into tools/postgres",
    conda: true,
    missing: () =>
      process.env.AGENTMATIC_TEST_POSTGRES || findBinaries()
        ? undefined
        : "install your system's Postgres package, put micromamba into PATH, or set AGENTMATIC_TEST_POSTGRES=postgres://… to a server's URL",
  },
  pgbouncer: {
    what: "the pooler PgBouncer, for the tests, into tools/pgbouncer",
    debs: ["pgbouncer", "libc-ares2", "libevent-2.1-7"],
    missing: () =>
      findPgBouncer()
        ? undefined
        : "put pgbouncer into PATH, or run the command again where apt-get reaches its mirror",
  },
  redis: {
    what: "a Redis server, for the tests, into tools/redis",
    debs: redisDebs,
    missing: () =>
      process.env.AGENTMATIC_TEST_REDIS || findRedis()
        ? undefined
        : "put redis-server 7 into PATH, run the command again where apt-get reaches its mirror, or set AGENTMATIC_TEST_REDIS=redis://… to a server's URL",
  },
  valkey: {
    what: "a Valkey server, for the tests, into tools/valkey",
    conda: true,
    missing: () => missingPrograms("valkey", ["valkey-server"], "put micromamba there, which brings it"),
  },
  dns: {
    what: "the name server dnsmasq, for the tests, into tools/dns",
    debs: dnsDebs,
    missing: () =>
      findDns() ? undefined : "put dnsmasq into PATH, or run the command again where apt-get reaches its mirror",
  },
  etcd: {
    what: "an etcd server, for the tests, into tools/etcd",
    debs: etcdDebs,
    missing: () =>
      findEtcd() ? undefined : "put etcd into PATH, or run the command again where apt-get reaches its mirror",
  },
  network: {
    what: "ip and tc, for tests with machines of their own, into tools/network",
    debs: networkDebs,
    missing: () =>
      process.platform !== "linux" || findNetworkTools()
        ? undefined
        : "put ip and tc (iproute2) into PATH, or run the command again where apt-get reaches its mirror",
  },
  ceph: {
    what: "an S3 server, Ceph's gateway, for the tests, into tools/ceph",
    debs: gatewayDebs,
    missing: () =>
      process.env.AGENTMATIC_TEST_S3 || findGateway()
        ? undefined
        : "put ceph-mon, ceph-osd and radosgw into PATH, run the command again where apt-get reaches Debian 12's mirror, or set AGENTMATIC_TEST_S3=http://KEY:SECRET@host:port to an S3 server's URL",
  },
  minio: {
    what: "a second S3 server, MinIO, for the tests, into tools/minio",
    conda: true,
    missing: () => missingPrograms("minio", ["minio"], "put micromamba there, which brings it"),
  },
  go: {
    what: "Go and etcd's Raft library, to compare with, into tools/go",
    debs: goDebs,
    missing: () =>
      findGo()
        ? undefined
        : "put go into PATH and etcd 3.4 into GOPATH, or run the command again where apt-get reaches Debian 12's mirror",
  },
  langgraph: {
    what: "LangGraph.js, to compare with, into tools/langgraph",
    missing: () => missingPackages("langgraph"),
  },
  kubernetes: {
    what: "kubectl, helm and the types of Kubernetes, to check manifests with, into tools/kubernetes",
    conda: true,
    missing: () =>
      missingPackages("kubernetes") ??
      missingPrograms("kubernetes", ["kubectl", "helm"], "put micromamba there, which brings them"),
  },
  prometheus: {
    what: "Prometheus and its promtool, to test metrics and alerts with, into tools/prometheus",
    debs: ["prometheus"],
    missing: () =>
      missingPrograms(
        "prometheus",
        ["prometheus", "promtool"],
        "run the command again where apt-get reaches its mirror",
      ),
  },
  mermaid: {
    what: "Mermaid, to read our pictures with, into tools/mermaid",
    missing: () => missingPackages("mermaid"),
  },
  otlp: {
    what: "OpenTelemetry's definitions of what a collector is sent, for the tests, into tools/otlp",
    missing: () => missingPackages("otlp"),
  },
  package: {
    what: "the package checkers publint and attw into tools/package",
    missing: () => missingPackages("package"),
  },
};

/**
 * Installs what is not there yet: all tools and all examples.
 * Returns what is missing all the same, each with what to do about it.
 */
export function installAll(): string[] {
  const missing: string[] = [];
  for (const [name, tool] of Object.entries(tools)) {
    const failure = name === "postgres" && process.env.AGENTMATIC_TEST_POSTGRES ? "" : attempt(() => installTool(name));
    const advice = tool.missing();
    if (advice) missing.push(`${name}: ${[failure, advice].filter(Boolean).join("\n  ")}`);
  }
  for (const name of exampleNames()) {
    const failure = attempt(() => installExample(name));
    if (failure) missing.push(`examples/${name}: ${failure}`);
  }
  return missing;
}

/** Throws with the installer's own words where it fails. */
export function installTool(name: string): void {
  const tool = tools[name]!;
  const folder = join(root, "tools", name);
  if (existsSync(join(folder, "package-lock.json"))) installLocked(folder, tool.what);
  if (tool.conda) installConda(name, tool.what);
  if (tool.debs && tool.missing())
    unpackDebs(folder, tool.withDependencies ? withDependencies(tool.debs) : tool.debs, tool.what);
}

function missingPackages(tool: string): string | undefined {
  return isInstalled(join(root, "tools", tool)) ? undefined : "run the command again where npm reaches its registry";
}

function missingPrograms(tool: string, programs: readonly string[], otherwise: string): string | undefined {
  const names = programs.filter((program) => !findProgram(join(root, "tools", tool), program));
  return names.length > 0 ? `put ${names.join(" and ")} into PATH, or ${otherwise}` : undefined;
}

/** The examples that have a locked manifest. */
export function exampleNames(): string[] {
  const folder = join(root, "examples");
  return readdirSync(folder).filter((name) => existsSync(join(folder, name, "package-lock.json")));
}

/** True for an example that is not for Node alone. */
export function needsRuntimes(name: string): boolean {
  const manifest = readFileSync(join(root, "examples", name, "package.json"), "utf8");
  const { engines = {} } = JSON.parse(manifest) as { engines?: Readonly<Record<string, string>> };
  return "deno" in engines || "bun" in engines;
}

/** Installs what one example needs, unless it is there. Throws with npm's own words when npm fails. */
export function installExample(name: string): void {
  const folder = join(root, "examples", name);
  installLocked(folder, `what examples/${name} needs`);
  linkPackage(folder);
}

/** Examples import this package by its name, as users do; a dependency on a folder would fill their lock files with ours. */
function linkPackage(folder: string): void {
  const link = join(folder, "node_modules", "agentmatic");
  if (existsSync(link)) return;
  mkdirSync(join(folder, "node_modules"), { recursive: true });
  rmSync(link, { force: true });
  symlinkSync(process.platform === "win32" ? root : join("..", "..", ".."), link, "junction");
}

/** Returns why it failed, "" where it did not. */
function attempt(install: () => void): string {
  try {
    install();
    return "";
  } catch (error) {
    return (error as Error).message;
  }
}

if (process.argv[1] === import.meta.filename) {
  const missing = installAll();
  for (const entry of missing) console.error(`missing: ${entry}`);
  process.exitCode = missing.length > 0 ? 1 : 0;
}
