/**
 * Whether the server keeps what it acknowledges. Nobody notices weak settings before the day on which state is gone, so
 * that they are refused unless the store's user says that they are meant (P21).
 */
import { AgentmaticError } from "../../src/errors.ts";
import type { Logger } from "../../src/ports.ts";
import type { Client } from "./client.ts";

/** What may be gone when the server's machine dies: nothing, a second or two, everything. */
export type Durability = "always" | "everysec" | "none";

export const durabilities: readonly Durability[] = ["always", "everysec", "none"];

const versionMin = 7;
const names: readonly string[] = [
  "maxmemory-policy",
  "appendonly",
  "appendfsync",
  "no-appendfsync-on-rewrite",
  "min-replicas-to-write",
];
const infoScript = "return redis.call('INFO', ARGV[1])";

/** Throws `FailedPrecondition`, naming the setting; warns where the server does not let one look. */
export async function checkServer(client: Client, key: string, durability: Durability, logger: Logger): Promise<void> {
  const info = readInfo(await client.run(infoScript, [key], ["everything"]).catch(skipped));
  const version = Number.parseInt(info.get("redis_version") ?? "", 10);
  if (version < versionMin) {
    const found = `redis_version: the server is Redis ${info.get("redis_version")}`;
    throw new AgentmaticError("FailedPrecondition", `${found}; Redis ${versionMin} or Valkey is needed`);
  }
  const servers = (await client.command(["CONFIG", "GET", ...names])).map(readSettings);
  if (servers.length === 0 || servers.some(({ size }) => size === 0)) {
    logger.log(
      "warn",
      "the server does not show its settings: see to it that it neither evicts keys nor loses writes",
      {
        store: "redis",
        needed: "maxmemory-policy noeviction, appendonly yes, appendfsync always",
      },
    );
  }
  // A script sees one node of a cluster only.
  const infos = servers.length > 1 ? (await client.command(["INFO", "replication"])).map(readInfo) : [];
  const replicasOf = (index: number) => Number((infos[index] ?? info).get("connected_slaves") ?? 0);
  const all = servers.flatMap((shown, index) => (shown.size > 0 ? problems(shown, replicasOf(index), durability) : []));
  for (const problem of all) {
    const text = `${problem.setting}: is "${problem.found}" on this server: ${problem.why}`;
    const instead = `set it to "${problem.wanted}", or say durability: "${problem.level}" where that is meant`;
    throw new AgentmaticError("FailedPrecondition", `${text}; ${instead}`, { details: { setting: problem.setting } });
  }
}

interface Problem {
  readonly setting: string;
  readonly found: string;
  readonly why: string;
  readonly wanted: string;
  /** The strongest level that allows it. */
  readonly level: Durability;
}

/** The weaknesses that the level does not allow. */
export function problems(
  settings: ReadonlyMap<string, string>,
  replicas: number,
  durability: Durability,
): readonly Problem[] {
  const of = (setting: string) => settings.get(setting) ?? "";
  const found: Problem[] = [];
  const policy = of("maxmemory-policy");
  // `volatile-*` takes keys with an expiry only, and none here has one.
  if (policy.startsWith("allkeys-")) {
    const why = "it may throw away any key when memory is short";
    found.push({ setting: "maxmemory-policy", found: policy, why, wanted: "noeviction", level: "none" });
  }
  if (of("appendonly") === "no") {
    const why = "what was acknowledged since the last snapshot is gone with the process";
    found.push({ setting: "appendonly", found: "no", why, wanted: "yes", level: "none" });
  }
  const fsync = of("appendfsync");
  if (of("appendonly") === "yes" && fsync !== "always") {
    const why = fsync === "everysec" ? "a second or two is gone with the machine" : "nobody says how much is gone";
    const level = fsync === "everysec" ? "everysec" : "none";
    found.push({ setting: "appendfsync", found: fsync, why, wanted: "always", level });
  }
  if (of("appendonly") === "yes" && of("no-appendfsync-on-rewrite") === "yes") {
    const why = "nothing is synced while the log is rewritten";
    found.push({ setting: "no-appendfsync-on-rewrite", found: "yes", why, wanted: "no", level: "everysec" });
  }
  if (replicas > 0 && Number(of("min-replicas-to-write")) === 0) {
    const why = "a fail-over may go to a replica that has not been heard of for long";
    found.push({ setting: "min-replicas-to-write", found: "0", why, wanted: "1", level: "everysec" });
  }
  return found.filter(({ level }) => durabilities.indexOf(durability) < durabilities.indexOf(level));
}

function readSettings(reply: unknown): ReadonlyMap<string, string> {
  if (!Array.isArray(reply)) return new Map();
  const settings = new Map<string, string>();
  for (let at = 0; at + 1 < reply.length; at += 2) settings.set(String(reply[at]), String(reply[at + 1]));
  return settings;
}

function readInfo(reply: unknown): ReadonlyMap<string, string> {
  const lines = typeof reply === "string" ? reply.split(/\r?\n/) : [];
  return new Map(lines.filter((line) => line.includes(":")).map((line) => line.split(/:(.*)/s, 2) as [string, string]));
}

/** A service may not let scripts look either. */
function skipped(error: unknown): undefined {
  if (AgentmaticError.is(error, "Unavailable", "Unauthenticated", "FailedPrecondition")) throw error;
  return undefined;
}
