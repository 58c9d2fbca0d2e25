// Builds the Go program that tests use as a Raft oracle, from Debian's packages of etcd 3.4.
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { findProgram } from "../../../scripts/install/debs.ts";
import { run } from "../process.ts";
import { requireTool } from "../tools.ts";

/** Debian 12 packages for Go, etcd's Raft library and its dependencies. */
export const goDebs: readonly string[] = [
  ...["golang-1.19-go", "golang-1.19-src", "golang-etcd-server-dev"],
  ...["golang-github-gogo-protobuf-dev", "golang-github-golang-protobuf-1-3-dev"],
];

const root = join(import.meta.dirname, "..", "..", "..");
const folder = join(root, "tools", "go");
const source = join(root, "test/simulation/raft", "oracle");
const library = join("src", "go.etcd.io", "etcd", "raft");

/** The first build also compiles Go's standard library, possibly on a loaded machine. */
const buildTimeoutMs = 300_000;

interface Go {
  readonly path: string;
  /** The folder with the library's sources and test data. */
  readonly library: string;
  /** Variables to add to the environment. */
  readonly env: Record<string, string | undefined>;
}

/** Finds Go in tools/go or on PATH, along with the Raft library. Returns undefined if either is missing. */
export function findGo(): Go | undefined {
  const unpacked = join(folder, "root", "usr");
  const bundled = join(unpacked, "lib", "go-1.19", "bin", "go");
  const path = existsSync(bundled) ? bundled : findProgram(folder, "go")?.path;
  const candidates = [
    join(unpacked, "share", "gocode"),
    process.env.GOPATH ?? join(homedir(), "go"),
    "/usr/share/gocode",
  ];
  const goPath = candidates.find((name) => existsSync(join(name, library)));
  if (!path || !goPath) return undefined;
  const GOROOT = path === bundled ? join(unpacked, "lib", "go-1.19") : undefined;
  const env = { GOROOT, GOPATH: goPath, GOCACHE: join(folder, "cache"), GO111MODULE: "off" };
  return { path, library: join(goPath, library), env: { ...env, CGO_ENABLED: "0" } };
}

/** Returns the path of the oracle, building it if its sources have changed. */
export async function oracleProgram(): Promise<string> {
  const hash = createHash("sha256");
  for (const name of readdirSync(source).sort()) hash.update(name).update(readFileSync(join(source, name)));
  const program = join(folder, "oracle", hash.digest("hex").slice(0, 16));
  if (existsSync(program)) return program;
  const go = requireTool("go", findGo);
  mkdirSync(join(folder, "oracle"), { recursive: true });
  // Another test file may be building it concurrently.
  const tempPath = `${program}.${process.pid}`;
  const built = await run(go.path, ["build", "-o", tempPath, "."], {
    cwd: source,
    env: go.env,
    timeoutMs: buildTimeoutMs,
  });
  if (built.code !== 0) throw new Error(`Failed to build the Raft oracle: ${built.output}`);
  renameSync(tempPath, program);
  return program;
}
