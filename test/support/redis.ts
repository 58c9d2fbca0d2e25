// Runs a temporary Redis server on a free loopback port, with `appendfsync always`.
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { rmSync } from "node:fs";
import { connect as dial } from "node:net";
import { join } from "node:path";
import { findProgram } from "../../scripts/install/debs.ts";
import { createDataDirectory } from "./data-directory.ts";
import { freePort } from "./free-port.ts";
import { requireProgram, requireTool } from "./tools.ts";
import { until } from "./wait.ts";

/** Debian and Ubuntu packages for Redis and its less common libraries. The binary is in redis-tools. */
export const redisDebs: readonly string[] = ["redis-server", "redis-tools", "libjemalloc2", "liblzf1", "libatomic1"];
const startTimeoutMs = 10_000;
const minVersion = 7;
const tools = join(import.meta.dirname, "..", "..", "tools");

type Program = NonNullable<ReturnType<typeof findProgram>>;

/** Looks in tools/redis, then on PATH. Returns undefined if Redis is missing or too old. */
export function findRedis(): Program | undefined {
  const program = findProgram(join(tools, "redis"), "redis-server");
  if (!program) return undefined;
  const env = { ...process.env, ...program.env };
  const { stdout } = spawnSync(program.path, ["--version"], { env, encoding: "utf8" });
  return Number(/v=(\d+)/.exec(stdout ?? "")?.[1]) >= minVersion ? program : undefined;
}

/** Configuration directives that override the defaults. */
export type RedisSettings = Readonly<Record<string, string>>;

const settings: RedisSettings = {
  bind: "127.0.0.1",
  appendonly: "yes",
  appendfsync: "always",
  save: "",
  maxmemory: "512mb",
  "maxmemory-policy": "noeviction",
};

export async function startRedis(overrides: RedisSettings = {}): Promise<RedisServer> {
  const program = requireTool("redis", findRedis);
  return await startServer(program, overrides);
}

/** Starts Valkey, the fork of Redis 7.2. */
export async function startValkey(): Promise<RedisServer> {
  const program = requireProgram("valkey", "valkey-server");
  return await startServer(program, {});
}

async function startServer(program: Program, overrides: RedisSettings): Promise<RedisServer> {
  const server = new RedisServer(program, await freePort(), overrides);
  await server.start();
  return server;
}

export class RedisServer implements AsyncDisposable {
  readonly url: string;
  readonly port: number;
  readonly #program: Program;
  readonly #settings: RedisSettings;
  readonly #folder: string = createDataDirectory("redis");
  #child: ChildProcess | undefined;
  #log = "";

  constructor(program: Program, port: number, overrides: RedisSettings) {
    this.#program = program;
    this.port = port;
    this.url = `redis://127.0.0.1:${port}`;
    this.#settings = { ...settings, ...overrides, port: String(port), dir: this.#folder };
  }

  /** Starts the server, or restarts it with the same data and port. */
  async start(): Promise<void> {
    const flags = Object.entries(this.#settings).flatMap(([name, value]) => [`--${name}`, value]);
    // The shell kills the server when stdin closes, which happens even if this process is killed. It also deletes
    // the data, unless `kill()` asked to keep it.
    const watchdogScript = `data=$1; shift; "$@" & server=$!; read keep; kill -9 $server; [ "$keep" ] || rm -rf "$data"`;
    const child = spawn("sh", ["-c", watchdogScript, "sh", this.#folder, this.#program.path, ...flags], {
      cwd: this.#folder,
      env: { ...process.env, ...this.#program.env },
      stdio: ["pipe", "pipe", "pipe"],
      // A separate process group lets Ctrl-C stop the tests before the server.
      detached: true,
    });
    this.#child = child;
    for (const stream of [child.stdout, child.stderr]) {
      stream?.setEncoding("utf8").on("data", (text: string) => {
        this.#log = (this.#log + text).slice(-4_000);
      });
    }
    child.stdin?.on("error", () => {});
    child.unref();
    for (const pipe of child.stdio) (pipe as unknown as { unref(): void }).unref();
    await until(() => respondsToPing(this.port), {
      what: () => `Redis to start. Output: ${this.#log}`,
      timeoutMs: startTimeoutMs,
    });
  }

  /** Simulates a crash. */
  async kill(): Promise<void> {
    const child = this.#child;
    this.#child = undefined;
    if (!child) return;
    child.ref();
    const exited = new Promise((resolve) => child.once("exit", resolve));
    child.stdin?.end("keep\n");
    await exited;
    await until(async () => !(await respondsToPing(this.port)), { what: "Redis to exit" });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill();
    rmSync(this.#folder, { recursive: true, force: true, maxRetries: 5 });
  }
}

let processServer: Promise<RedisServer> | undefined;

/** Returns the URL of a server shared within this process. Each store needs its own key prefix. */
export async function sharedRedis(): Promise<string> {
  const externalUrl = process.env.AGENTMATIC_TEST_REDIS;
  if (externalUrl) return externalUrl;
  // Test files share a process and leave their keys behind.
  processServer ??= startRedis({ maxmemory: "2gb" });
  return (await processServer).url;
}

/** Returns whether the server responds to PING. */
function respondsToPing(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = dial(port, "127.0.0.1", () => socket.write("PING\r\n"));
    const settle = (value: boolean) => {
      socket.destroy();
      resolve(value);
    };
    socket.setTimeout(1_000, () => settle(false));
    socket.once("data", (data) => settle(data.toString().startsWith("+PONG")));
    socket.once("error", () => settle(false));
  });
}
