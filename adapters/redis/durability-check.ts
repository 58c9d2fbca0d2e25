/**
 * Checks that the server persists acknowledged writes. Weak settings go unnoticed until data is lost, so they are
 * rejected unless the `durability` option allows them (P21).
 */
import { AgentmaticError } from "../../src/errors.ts";
import type { Logger } from "../../src/ports.ts";
import type { ScriptClient } from "./connection/script-client.ts";
import { type Durability, durabilities } from "./durability-levels.ts";

const minVersion = 7;
const settingNames: readonly string[] = [
  "maxmemory-policy",
  "appendonly",
  "appendfsync",
  "no-appendfsync-on-rewrite",
  "min-replicas-to-write",
];
/**
 * `volatile-*` evicts only keys with an expiry, and ours have none. Every other policy counts as unsafe: Upstash's
 * `optimistic-volatile`, for example, evicts other keys too.
 */
const safeEvictionPolicy = /^(no[-_ ]?eviction$|volatile-)/i;
const infoScript = "return redis.call('INFO', ARGV[1])";

/** Throws `FailedPrecondition` for an unsafe setting, and logs a warning for replicas or unreadable settings. */
export async function checkDurability(
  client: ScriptClient,
  key: string,
  durability: Durability,
  logger: Logger,
): Promise<void> {
  const scriptInfo = readInfo(await client.run(infoScript, [key], ["everything"]).catch(ignoreForbidden));
  const servers = await serversOf(client, scriptInfo);
  const info = scriptInfo.size > 0 ? scriptInfo : servers[0]!.info;
  const version = Number.parseInt(info.get("redis_version") ?? "", 10);
  if (version < minVersion) {
    const found = `redis_version: the server is Redis ${info.get("redis_version")}`;
    throw new AgentmaticError("FailedPrecondition", `${found}; Redis ${minVersion} or Valkey is needed`);
  }
  checkRole(info, durability, logger);
  const [problem] = servers.flatMap(({ settings, info }) =>
    findUnsafeSettings(new Map([...policyIn(info), ...settings]), replicasOf(settings, info), durability),
  );
  if (problem) {
    const text = `${problem.setting}: is "${problem.found}" on this server: ${problem.why}`;
    const advice = `set it to "${problem.wanted}", or accept the risk with ${describeOption(problem.level)}`;
    throw new AgentmaticError("FailedPrecondition", `${text}; ${advice}`, { details: { setting: problem.setting } });
  }
  const hidden = servers.filter(({ settings }) => !settings.has("appendonly")).map(({ info }) => info);
  if (hidden.length > 0) checkUnreadableSettings(hidden, durability, logger);
  // No setting makes replication synchronous: `min-replicas-to-write` only limits the lag.
  if (durability === "always" && servers.some(({ info }) => Number(info.get("connected_slaves")) > 0))
    logger.log("warn", "Redis replicates asynchronously, so promoting a replica can lose runs and repeat steps", {
      store: "redis",
      needed: `Postgres with a synchronous standby, or ${describeOption("everysec")} to accept the risk`,
    });
}

/** Names both spellings of the option, because the saver may have been opened from a URL. */
function describeOption(level: Durability): string {
  return `durability: "${level}" (in a URL, agentmatic_durability=${level})`;
}

/** The parsed output of `CONFIG GET` or `INFO`; empty if the server withheld it. */
type ServerFields = ReadonlyMap<string, string>;

/** Rejects writable replicas. A read-only replica passes, because it rejects writes itself and may soon be promoted. */
function checkRole(info: ServerFields, durability: Durability, logger: Logger): void {
  if (info.get("role") !== "slave" || info.get("slave_read_only") !== "0") return;
  const text = "the server is a writable replica, so its writes are lost at the next full sync with the primary";
  if (durability !== "none") {
    const setting = "replica-read-only";
    const advice = `use the URL of the primary, or accept the risk with ${describeOption("none")}`;
    throw new AgentmaticError("FailedPrecondition", `${setting}: ${text}; ${advice}`, { details: { setting } });
  }
  logger.log("warn", text, { store: "redis", setting: "replica-read-only" });
}

/**
 * Reads the settings of each primary, returning at least one entry. `scriptInfo` is the fallback INFO output, obtained
 * by a script.
 */
async function serversOf(
  client: ScriptClient,
  scriptInfo: ServerFields,
): Promise<readonly { settings: ServerFields; info: ServerFields }[]> {
  const shown = (await client.command(["CONFIG", "GET", ...settingNames])).map(readSettings);
  // A script sees only one cluster node, and some services forbid INFO in scripts.
  const infos = shown.length === 1 && scriptInfo.size > 0 ? [] : (await client.command(["INFO"])).map(readInfo);
  return Array.from({ length: Math.max(shown.length, infos.length, 1) }, (_, index) => ({
    settings: shown[index] ?? new Map(),
    info: infos[index] ?? scriptInfo,
  }));
}

function policyIn(info: ServerFields): ServerFields {
  return new Map([["maxmemory-policy", info.get("maxmemory_policy") ?? ""]]);
}

/** Counts replicas only if the settings are readable, since `min-replicas-to-write` cannot be checked otherwise. */
function replicasOf(settings: ServerFields, info: ServerFields): number {
  return settings.has("min-replicas-to-write") ? Number(info.get("connected_slaves") ?? 0) : 0;
}

function checkUnreadableSettings(infos: readonly ServerFields[], durability: Durability, logger: Logger): void {
  const needsLog = durability === "always" || durability === "everysec";
  if (needsLog && infos.some((info) => info.get("aof_enabled") === "0")) {
    const text = `appendonly: is "no" on this server (aof_enabled:0), so a restart loses runs; turn on AOF persistence, or if the service persists every write in its own way, use ${describeOption("provider")}`;
    throw new AgentmaticError("FailedPrecondition", text, { details: { setting: "appendonly" } });
  }
  const neverEvicts = infos.every((info) => safeEvictionPolicy.test(info.get("maxmemory_policy") ?? ""));
  if (neverEvicts && durability === "provider") return;
  const requirement = neverEvicts ? "loses no writes" : "neither evicts keys nor loses writes";
  logger.log("warn", `Cannot read the Redis server's settings; make sure that it ${requirement}`, {
    store: "redis",
    needed: `${neverEvicts ? "" : "maxmemory-policy noeviction, "}appendonly yes, appendfsync always`,
  });
}

interface UnsafeSetting {
  readonly setting: string;
  readonly found: string;
  readonly why: string;
  readonly wanted: string;
  /** The strongest durability level that tolerates this setting. */
  readonly level: Durability;
}

/** Returns the settings that are too weak for the requested durability. */
export function findUnsafeSettings(
  settings: ReadonlyMap<string, string>,
  replicas: number,
  durability: Durability,
): readonly UnsafeSetting[] {
  const of = (setting: string) => settings.get(setting) ?? "";
  const found: UnsafeSetting[] = [];
  const policy = of("maxmemory-policy");
  if (policy !== "" && !safeEvictionPolicy.test(policy)) {
    const why = "any key may be evicted when memory is low";
    found.push({ setting: "maxmemory-policy", found: policy, why, wanted: "noeviction", level: "none" });
  }
  if (of("appendonly") === "no") {
    const why = "writes since the last snapshot are lost if the process crashes";
    found.push({ setting: "appendonly", found: "no", why, wanted: "yes", level: "none" });
  }
  const fsync = of("appendfsync");
  if (of("appendonly") === "yes" && fsync !== "always") {
    const why =
      fsync === "everysec"
        ? "a second or two of writes is lost if the machine crashes"
        : "any number of writes may be lost if the machine crashes";
    const level = fsync === "everysec" ? "everysec" : "none";
    found.push({ setting: "appendfsync", found: fsync, why, wanted: "always", level });
  }
  if (of("appendonly") === "yes" && of("no-appendfsync-on-rewrite") === "yes") {
    const why = "writes are not synced to disk during an AOF rewrite";
    found.push({ setting: "no-appendfsync-on-rewrite", found: "yes", why, wanted: "no", level: "everysec" });
  }
  if (replicas > 0 && Number(of("min-replicas-to-write")) === 0) {
    const why = "a failover may promote a replica that is far behind";
    found.push({ setting: "min-replicas-to-write", found: "0", why, wanted: "1", level: "everysec" });
  }
  if (durability === "provider") return found.filter(({ setting }) => setting === "maxmemory-policy");
  return found.filter(({ level }) => durabilities.indexOf(durability) < durabilities.indexOf(level));
}

function readSettings(reply: unknown): ReadonlyMap<string, string> {
  if (!Array.isArray(reply)) return new Map();
  const settings = new Map<string, string>();
  for (let at = 0; at + 1 < reply.length; at += 2)
    if (reply[at + 1]) settings.set(String(reply[at]), String(reply[at + 1]));
  return settings;
}

function readInfo(reply: unknown): ReadonlyMap<string, string> {
  const lines = typeof reply === "string" ? reply.split(/\r?\n/) : [];
  return new Map(lines.filter((line) => line.includes(":")).map((line) => line.split(/:(.*)/s, 2) as [string, string]));
}

/** Ignores the error of a service that forbids INFO in scripts. */
function ignoreForbidden(error: unknown): undefined {
  if (AgentmaticError.is(error, "Unavailable", "Unauthenticated", "FailedPrecondition")) throw error;
  return undefined;
}
