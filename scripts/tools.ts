// Installs test tools into tools/, and the dependencies of examples.
// `npm run tools` installs everything; `npm run tools -- redis examples/edge` installs only what is named.

import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { basename, join } from "node:path";
import { findNetworkTools, networkDebs } from "../test/e2e/cluster/support/virtual-network.ts";
import { browserDebs, findBrowser } from "../test/support/browser.ts";
import { etcdDebs, findEtcd } from "../test/support/etcd/etcd.ts";
import { findGo, goDebs } from "../test/support/etcd/etcd-raft.ts";
import { dnsDebs, findDns } from "../test/support/network/dns-server.ts";
import { findPgBouncer } from "../test/support/postgres/pgbouncer.ts";
import { findBinaries } from "../test/support/postgres/postgres-binaries.ts";
import { findRedis, redisDebs } from "../test/support/redis.ts";
import { findBinary } from "../test/support/runtimes.ts";
import { findGateway, gatewayDebs } from "../test/support/s3/ceph-binaries.ts";
import { allOf, command, type Outcome, root } from "./command.ts";
import { installConda } from "./install/conda.mjs";
import { findProgram, unpackDebs, withDependencies } from "./install/debs.ts";
import { withInstallLock } from "./install/install-lock.ts";
import { installLocked, isInstalled } from "./install/locked.ts";
import { findModels, installModels } from "./install/models.ts";
import { findPython, installPythonPackages } from "./install/python.ts";

interface Tool {
  label: string;
  /** Set if the tool comes from conda-forge. `conda.mjs` lists the packages. */
  conda?: true;
  /** Debian packages to unpack if this machine does not have the tool. */
  debs?: readonly string[];
  /** Set to unpack the dependencies of `debs` too. */
  withDependencies?: true;
  /** Set if only `test:deploy` or `test:models` needs the tool, which leaves it out of a full installation. */
  onDemand?: true;
  /** Returns a truthy value if tests can use the tool. */
  isAvailable(): unknown;
  /** What to do if the automatic installation fails. */
  manualSetup?: string;
}

const tools: Record<string, Tool> = {
  runtimes: {
    label: "Deno and Bun",
    isAvailable: () => findBinary("deno") && findBinary("bun"),
    manualSetup: "Add deno and bun to PATH.",
  },
  browser: {
    label: "Chromium and Playwright",
    debs: browserDebs,
    withDependencies: true,
    isAvailable: () => hasPackages("browser") && findBrowser(),
    manualSetup: "Add chromium or google-chrome to PATH.",
  },
  postgres: {
    label: "Postgres",
    conda: true,
    isAvailable: () => process.env.AGENTMATIC_TEST_POSTGRES || findBinaries(),
    manualSetup: "Install Postgres, or set AGENTMATIC_TEST_POSTGRES=postgres://… to use a running server.",
  },
  pgvector: {
    label: "Postgres with pgvector",
    conda: true,
    isAvailable: () => findBinaries("pgvector"),
    manualSetup: "Add micromamba to PATH.",
  },
  pgbouncer: {
    label: "PgBouncer",
    debs: ["pgbouncer", "libc-ares2", "libevent-2.1-7"],
    isAvailable: () => findPgBouncer(),
    manualSetup: "Add pgbouncer to PATH.",
  },
  redis: {
    label: "Redis",
    debs: redisDebs,
    isAvailable: () => findRedis(),
    manualSetup: "Add redis-server 7 or newer to PATH.",
  },
  valkey: {
    label: "Valkey",
    conda: true,
    isAvailable: () => hasPrograms("valkey", "valkey-server"),
    manualSetup: "Add valkey-server to PATH.",
  },
  dns: {
    label: "dnsmasq",
    debs: dnsDebs,
    isAvailable: () => findDns(),
    manualSetup: "Add dnsmasq to PATH.",
  },
  etcd: {
    label: "etcd",
    debs: etcdDebs,
    isAvailable: () => findEtcd(),
    manualSetup: "Add etcd to PATH.",
  },
  network: {
    label: "ip and tc",
    debs: networkDebs,
    isAvailable: () => process.platform !== "linux" || findNetworkTools(),
    manualSetup: "Install iproute2.",
  },
  ceph: {
    label: "Ceph's S3 gateway",
    debs: gatewayDebs,
    isAvailable: () => process.env.AGENTMATIC_TEST_S3 || findGateway(),
    manualSetup: "Add ceph-mon, ceph-osd and radosgw to PATH, or set AGENTMATIC_TEST_S3=http://KEY:SECRET@host:port.",
  },
  minio: {
    label: "MinIO",
    conda: true,
    isAvailable: () => hasPrograms("minio", "minio"),
    manualSetup: "Add minio to PATH.",
  },
  go: {
    label: "Go and etcd's Raft library",
    debs: goDebs,
    isAvailable: () => findGo(),
    manualSetup: "Add go to PATH and etcd 3.4 to GOPATH.",
  },
  kubernetes: {
    label: "kubectl, helm and the Kubernetes schemas",
    conda: true,
    isAvailable: () => hasPackages("kubernetes") && hasPrograms("kubernetes", "kubectl", "helm"),
    manualSetup: "Add kubectl and helm to PATH.",
  },
  "control-plane": {
    label: "the Kubernetes API server and controllers",
    conda: true,
    onDemand: true,
    isAvailable: () => hasPrograms("control-plane", "kube-apiserver", "kube-controller-manager"),
    manualSetup: "Add kube-apiserver and kube-controller-manager to PATH.",
  },
  buildah: {
    label: "Buildah and debootstrap",
    debs: ["buildah", "debootstrap"],
    withDependencies: true,
    onDemand: true,
    isAvailable: () => hasPrograms("buildah", "buildah", "debootstrap"),
    manualSetup: "Install buildah and debootstrap.",
  },
  compose: {
    label: "Docker Compose",
    conda: true,
    onDemand: true,
    isAvailable: () => hasPrograms("compose", "docker-compose"),
    manualSetup: "Add docker-compose to PATH.",
  },
  actionlint: {
    label: "actionlint",
    conda: true,
    isAvailable: () => hasPrograms("actionlint", "actionlint"),
    manualSetup: "Add actionlint to PATH.",
  },
  prometheus: {
    label: "Prometheus",
    debs: ["prometheus"],
    isAvailable: () => hasPrograms("prometheus", "prometheus", "promtool"),
    manualSetup: "Add prometheus and promtool to PATH.",
  },
  langgraph: { label: "LangGraph.js", isAvailable: () => hasPackages("langgraph") },
  "ai-oldest": { label: "AI SDK 7.1.1", isAvailable: () => hasPackages("ai-oldest") },
  "ai-7.0": { label: "AI SDK 7.0", isAvailable: () => hasPackages("ai-7.0") },
  "ai-6": { label: "AI SDK 6", isAvailable: () => hasPackages("ai-6") },
  "postgres-v4": { label: "version 4 of the postgres driver", isAvailable: () => hasPackages("postgres-v4") },
  "langgraph-oldest": { label: "LangGraph.js 1.0", isAvailable: () => hasPackages("langgraph-oldest") },
  backends: { label: "Next.js and Hono", isAvailable: () => hasPackages("backends") },
  sveltekit: { label: "SvelteKit", isAvailable: () => hasPackages("sveltekit") },
  "langgraph-server": { label: "LangGraph's development server", isAvailable: () => hasPackages("langgraph-server") },
  "langgraph-clients": {
    label: "LangGraph's React and AG-UI clients",
    isAvailable: () => hasPackages("langgraph-clients"),
  },
  python: {
    label: "Python and LangGraph's Python SDK",
    conda: true,
    isAvailable: () => findPython(),
    manualSetup: "Add micromamba to PATH.",
  },
  models: {
    label: "llama.cpp and Mistral's request validator",
    conda: true,
    onDemand: true,
    isAvailable: () => hasPackages("models") && findPython("models") && findModels(),
    manualSetup: "Add micromamba to PATH, and check that Hugging Face is reachable.",
  },
  "network-clients": { label: "HTTP and model clients", isAvailable: () => hasPackages("network-clients") },
  libraries: { label: "API clients and data libraries", isAvailable: () => hasPackages("libraries") },
  jest: { label: "Jest", isAvailable: () => hasPackages("jest") },
  mermaid: { label: "Mermaid", isAvailable: () => hasPackages("mermaid") },
  oidc: { label: "an OpenID Connect provider", isAvailable: () => hasPackages("oidc") },
  otlp: { label: "the OTLP protocol definitions", isAvailable: () => hasPackages("otlp") },
  knip: { label: "knip", isAvailable: () => hasPackages("knip") },
  package: { label: "publint and attw", isAvailable: () => hasPackages("package") },
};

/** Installs every tool and example. The package managers wait for different servers, so they run in parallel. */
export async function installAll(): Promise<Outcome> {
  const wanted = installableNames().filter((name) => !tools[name]?.onDemand);
  const queues = Map.groupBy(wanted, (name) => {
    const tool = tools[name];
    if (!tool) return "examples";
    return tool.conda ? "conda" : tool.debs ? "apt" : "npm";
  });
  const installQueue = (names: string[]) => command(process.execPath, [import.meta.filename, ...names], { show: true });
  return allOf(await Promise.all([...queues.values()].map(installQueue)));
}

/** Installs tools and examples (`examples/NAME`) one after another. The output explains each failure. */
export function install(names: readonly string[]): Outcome {
  const failures: string[] = [];
  for (const name of names) {
    try {
      if (!installableNames().includes(name)) throw new Error(`Expected one of: ${installableNames().join(", ")}.`);
      withInstallLock(name, () => (name in tools ? installTool(name) : installExample(basename(name))));
    } catch (error) {
      failures.push(`Could not install ${name}. ${tools[name]?.manualSetup ?? ""}\n${(error as Error).message}\n`);
    }
  }
  return { ok: failures.length === 0, output: failures.join("") };
}

function installableNames(): string[] {
  return [...Object.keys(tools), ...exampleNames().map((name) => `examples/${name}`)];
}

function installTool(name: string): void {
  const tool = tools[name]!;
  const folder = join(root, "tools", name);
  const description = `${tool.label} into tools/${name}`;
  try {
    if (existsSync(join(folder, "package-lock.json"))) installLocked(folder, description);
    // Environments share micromamba's package cache.
    if (tool.conda) withInstallLock("conda", () => installConda(name, description));
    if (existsSync(join(folder, "requirements.txt"))) installPythonPackages(name);
    if (name === "models") installModels();
    if (tool.debs && !tool.isAvailable()) {
      unpackDebs(folder, tool.withDependencies ? withDependencies(tool.debs) : tool.debs, description);
    }
  } catch (error) {
    // A copy in PATH is good enough when the pinned version cannot be installed.
    if (!tool.isAvailable()) throw error;
  }
  if (!tool.isAvailable()) throw new Error(`The files in tools/${name} do not work on this machine.`);
}

function hasPackages(tool: string): boolean {
  return isInstalled(join(root, "tools", tool));
}

function hasPrograms(tool: string, ...programs: string[]): boolean {
  return programs.every((program) => findProgram(join(root, "tools", tool), program));
}

/** Lists the examples that have a lock file. */
export function exampleNames(): string[] {
  const folder = join(root, "examples");
  return readdirSync(folder).filter((name) => existsSync(join(folder, name, "package-lock.json")));
}

/** Returns whether an example also runs on Deno or Bun. */
function needsRuntimes(name: string): boolean {
  const manifest = readFileSync(join(root, "examples", name, "package.json"), "utf8");
  const { engines = {} } = JSON.parse(manifest) as { engines?: Readonly<Record<string, string>> };
  return "deno" in engines || "bun" in engines;
}

/** Installs an example's dependencies if necessary. Throws with npm's output on failure. */
export function installExample(name: string): void {
  const folder = join(root, "examples", name);
  if (needsRuntimes(name)) withInstallLock("runtimes", () => installTool("runtimes"));
  installLocked(folder, `the dependencies of examples/${name}`);
  linkPackage(folder);
}

/** Lets an example import this package by name. A `file:` dependency would copy our lock file into its own. */
function linkPackage(folder: string): void {
  const link = join(folder, "node_modules", "agentmatic");
  if (existsSync(link)) return;
  mkdirSync(join(folder, "node_modules"), { recursive: true });
  rmSync(link, { force: true });
  symlinkSync(process.platform === "win32" ? root : join("..", "..", ".."), link, "junction");
}

if (process.argv[1] === import.meta.filename) {
  const names = process.argv.slice(2);
  const { ok, output } = names.length > 0 ? install(names) : await installAll();
  process.stderr.write(output);
  process.exitCode = ok ? 0 : 1;
}
