/** Opens a store from its URL, loading only the saver module that it needs. */

import { AgentmaticError, invalid } from "../../src/errors.ts";
import { type Logger, silentLogger, systemPorts } from "../../src/ports.ts";
import { MemorySaver } from "../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { storeRegionOption } from "../host/config/store-region.ts";
import { unquote } from "../host/config/unquote-setting.ts";

export interface OpenStoreOptions {
  /** Receives the saver's log messages. Default: no logging. */
  readonly logger?: Logger;
  /** The name of the setting to use in error messages. Default: `--store`. */
  readonly field?: string;
  /** For tests only: disables fencing, so that the store accepts stale writes. */
  readonly unsafeWithoutFence?: boolean;
}

interface CommonOptions {
  readonly region?: string;
  readonly unsafeWithoutFence?: boolean;
}

const schemes =
  "memory:, sqlite:FILE, postgres://USER@HOST/DATABASE, redis://HOST, rediss://HOST, upstash+https://:TOKEN@HOST, s3://BUCKET/PREFIX";

/**
 * Creates the saver for a store URL, such as `sqlite:./runs.db` or `postgres://user@host/db`. AGENTMATIC_STORE_REGION
 * gives the store its region.
 *
 * @throws `InvalidArgument` for an invalid URL. The message omits the URL, which may contain a password.
 */
export async function openStore(url: string, options: OpenStoreOptions = {}): Promise<Saver> {
  const { logger = silentLogger, field = "--store", unsafeWithoutFence } = options;
  if (unsafeWithoutFence) {
    logger.log(
      "warn",
      "AGENTMATIC_UNSAFE_NO_FENCE is set: the store accepts stale writes from workers that lost their lease. Use it only in tests.",
    );
  }
  const common = { ...storeRegionOption(url), ...(unsafeWithoutFence && { unsafeWithoutFence }) };
  try {
    return await open(unquote(url), common, logger);
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "InvalidArgument")) throw thrown;
    // Report the error under the setting that the user wrote, not the saver's parameter name.
    throw invalid(field, thrown.message.replace(/^(store|url): /, ""));
  }
}

async function open(url: string, common: CommonOptions, logger: Logger): Promise<Saver> {
  switch (schemeOf(url)) {
    case "memory":
      return new MemorySaver({ ...memoryLocation(url), ...common });
    case "sqlite": {
      const { SqliteSaver } = await import("../sqlite/mod.ts");
      return SqliteSaver.fromUrl(url, common);
    }
    case "postgres": {
      const { PostgresSaver } = await import("../postgres/mod.ts");
      const options = { ...common, ports: { ...systemPorts, logger } };
      // A bare `postgres:` uses the PG* variables.
      return /^postgres(ql)?:$/i.test(url) ? PostgresSaver.fromEnv(options) : PostgresSaver.fromUrl(url, options);
    }
    case "redis":
    case "rediss":
    case "upstash+http":
    case "upstash+https": {
      const { RedisSaver } = await import("../redis/mod.ts");
      const options = { ...common, ports: { ...systemPorts, logger } };
      // A bare `redis:` uses UPSTASH_REDIS_REST_URL or REDIS_URL.
      return /^redis:$/i.test(url) ? RedisSaver.fromEnv(options) : RedisSaver.fromUrl(url, options);
    }
    case "s3": {
      const { S3Saver } = await import("../s3/mod.ts");
      // A bare `s3:` uses AGENTMATIC_S3_BUCKET.
      return /^s3:$/i.test(url) ? S3Saver.fromEnv(common) : S3Saver.fromUrl(url, common);
    }
    default:
      throw invalid("store", `must be the URL of a store: ${schemes}`);
  }
}

function schemeOf(url: string): string | undefined {
  if (/^(jdbc:)?postgres(ql)?(\+\w+)?:/i.test(url)) return "postgres";
  const scheme = /^([a-z][a-z0-9+.-]*):/i.exec(url)?.[1]?.toLowerCase();
  // The Redis saver explains what to use instead of Sentinel.
  return scheme?.includes("sentinel") ? "redis" : scheme;
}

/** Parses `memory:?region=eu-west-1&zone=eu`, which lets users try residency rules without a database. */
function memoryLocation(url: string): { region?: string; zone?: string } {
  const [path = "", query = ""] = url.slice("memory:".length).split("?", 2);
  if (path !== "") throw invalid("store", 'must be "memory:", optionally followed by ?region=…&zone=…');
  const location: { region?: string; zone?: string } = {};
  for (const [name, value] of new URLSearchParams(query)) {
    if (name !== "region" && name !== "zone")
      throw invalid("store", `has an unknown parameter "${name}"; use region or zone`);
    location[name] = value;
  }
  return location;
}
