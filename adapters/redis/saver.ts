import { checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import { deferErrorDuringBuild } from "../host/config/build-phase.ts";
import { environment } from "../host/config/environment.ts";
import { storeRegionOption } from "../host/config/store-region.ts";
import { unquote } from "../host/config/unquote-setting.ts";
import { releaseReused, reuseAcrossReloads } from "../host/reuse-across-reloads.ts";
import { ClusterTransport } from "./connection/cluster-transport.ts";
import { fromEnvironment, parseUrl, type RedisConfig } from "./connection/config.ts";
import { RestTransport } from "./connection/rest-transport.ts";
import { TcpTransport } from "./connection/tcp-transport.ts";
import { defaultDurabilityOf } from "./durability-levels.ts";
import { LuaSaverBase } from "./lua-saver-base.ts";
import { type CommonSaverOptions, commonOptionNames } from "./options.ts";

/** Options for `RedisSaver`. */
export interface RedisSaverOptions extends CommonSaverOptions {
  /**
   * The server: `redis://user:password@host:6379`, `rediss://…` for TLS, or a REST endpoint, given either as
   * `https://…` with `token` or as `upstash+https://:token@host`. The query parameters `agentmatic_prefix`,
   * `agentmatic_zone`, `agentmatic_region`, `agentmatic_cluster` and `agentmatic_durability` supply defaults for the
   * matching options.
   */
  url: string;
  /** The token of a REST service such as Upstash. */
  token?: string;
  /** Treats the server as a Redis Cluster node and discovers the other nodes from it. Defaults to false. */
  cluster?: boolean;
}

const optionNames: OptionNames<RedisSaverOptions> = { ...commonOptionNames, url: true, token: true, cluster: true };

/**
 * Stores runs and checkpoints in Redis 7 or later, Valkey, Redis Cluster or Upstash.
 *
 * @example
 * ```ts
 * const store = RedisSaver.fromUrl("redis://localhost:6379");
 * const app = createApp({ graphs: { invoice }, store });
 * await app.start();
 * ```
 */
export class RedisSaver extends LuaSaverBase {
  /**
   * Creates a saver that connects on first use.
   *
   * @throws `InvalidArgument` if an option is invalid.
   */
  constructor(options: RedisSaverOptions) {
    checkNames("", options, optionNames);
    const location = resolveConnection(options);
    const { url, token } = location;
    const { cluster = location.cluster ?? false } = options;
    super({ ...options, ...urlOptions(location), ...explicitOptions(options) }, (transportOptions) => {
      if (token !== undefined) return new RestTransport({ url, token, ...transportOptions });
      return cluster
        ? new ClusterTransport({ url, ...transportOptions })
        : new TcpTransport({ url, ...transportOptions });
    });
    // biome-ignore lint/correctness/noConstructorReturn: hot reloads must share connections without changes to user code
    if (new.target === RedisSaver) return reuseAcrossReloads("RedisSaver", this, options);
  }

  override async close(): Promise<void> {
    if (releaseReused(this)) await super.close();
  }

  /**
   * Creates a saver from `redis://…`, `rediss://…` or `upstash+https://:token@host`. Options override query parameters.
   */
  static fromUrl(url: string, options: Omit<RedisSaverOptions, "url" | "token"> = {}): RedisSaver {
    return new RedisSaver({ ...options, url });
  }

  /**
   * Creates a saver from `UPSTASH_REDIS_REST_URL` and `UPSTASH_REDIS_REST_TOKEN`, falling back to `REDIS_URL`.
   *
   * @throws `InvalidArgument` if the variables are missing or invalid.
   */
  static fromEnv(options: Omit<RedisSaverOptions, "url" | "token"> = {}): RedisSaver {
    return deferErrorDuringBuild(RedisSaver, () => {
      const env = environment();
      const location = fromEnvironment(env);
      // Pass the original URL, which may carry query options or a REST token.
      const connection = unquote(env.UPSTASH_REDIS_REST_URL ?? "")
        ? { url: location.url, token: location.token! }
        : { url: env.REDIS_URL! };
      return new RedisSaver({ ...options, ...storeRegionOption(connection.url, options.region), ...connection });
    });
  }
}

function resolveConnection({ url, token }: RedisSaverOptions): RedisConfig {
  if (typeof url !== "string") throw invalid("url", "is required");
  if (token === undefined) return parseUrl(url);
  if (!/^https?:\/\/./.test(unquote(url)))
    throw invalid("token", 'can only be used with the "https://" URL of a REST service');
  if (token === "") throw invalid("token", "must not be empty");
  return { url: unquote(url), token: unquote(token) };
}

function urlOptions({
  url,
  prefix,
  zone,
  region,
  durability = defaultDurabilityOf(url),
}: RedisConfig): CommonSaverOptions {
  return omitUndefined({ prefix, zone, region, durability });
}

/** Returns the explicitly set options that override those in the URL. */
function explicitOptions({ prefix, zone, region, durability }: RedisSaverOptions): CommonSaverOptions {
  return omitUndefined({ prefix, zone, region, durability });
}

function omitUndefined(options: Readonly<Record<string, string | undefined>>): CommonSaverOptions {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
}
