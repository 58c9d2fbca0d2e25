import { checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import { deferErrorDuringBuild } from "../host/config/build-phase.ts";
import { environment } from "../host/config/environment.ts";
import { storeRegionOption } from "../host/config/store-region.ts";
import { unquote } from "../host/config/unquote-setting.ts";
import { RestTransport } from "./connection/rest-transport.ts";
import { LuaSaverBase } from "./lua-saver-base.ts";
import { type CommonSaverOptions, commonOptionNames } from "./options.ts";

/** Options for `UpstashSaver`. */
export interface UpstashSaverOptions extends CommonSaverOptions {
  /** The HTTPS endpoint of the REST service. */
  url: string;
  /** The database's REST token. */
  token: string;
}

const optionNames: OptionNames<UpstashSaverOptions> = { ...commonOptionNames, url: true, token: true };

/** Stores runs and checkpoints in Redis over Upstash's REST API. It can share a store with `RedisSaver`. */
export class UpstashSaver extends LuaSaverBase {
  /** @throws `InvalidArgument` if an option is invalid. */
  constructor(options: UpstashSaverOptions) {
    checkNames("", options, optionNames);
    const url = unquote(options.url ?? "");
    const token = unquote(options.token ?? "");
    if (!/^https?:\/\/./.test(url)) throw invalid("url", 'must begin with "https://"');
    if (!token) throw invalid("token", "is required");
    super(options, (transportOptions) => new RestTransport({ url, token, ...transportOptions }));
  }

  /**
   * Creates a saver from `UPSTASH_REDIS_REST_URL` and `UPSTASH_REDIS_REST_TOKEN`, ignoring surrounding whitespace and
   * quotes. `env` defaults to the process environment; on an edge runtime, pass the handler's bindings.
   *
   * @throws `InvalidArgument` if a variable is missing or invalid.
   */
  static fromEnv(env: object = environment(), options: CommonSaverOptions = {}): UpstashSaver {
    return deferErrorDuringBuild(UpstashSaver, () => {
      const variables = env as Record<string, string | undefined>;
      const url = unquote(variables.UPSTASH_REDIS_REST_URL ?? "");
      const token = unquote(variables.UPSTASH_REDIS_REST_TOKEN ?? "");
      if (!url) throw invalid("UPSTASH_REDIS_REST_URL", "is not set");
      if (!token) throw invalid("UPSTASH_REDIS_REST_TOKEN", "is not set");
      return new UpstashSaver({ ...options, ...storeRegionOption(url, options.region), url, token });
    });
  }
}
