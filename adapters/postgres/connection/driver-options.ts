/** Makes the driver connect as libpq would for the same URL and PG* variables. */
import { type Logger, silentLogger } from "../../../src/ports.ts";
import { environment } from "../../host/config/environment.ts";
import { processWarningLogger } from "../../host/logging/process-warning-logger.ts";
import { requiresChannelBinding, resolveTls, type Tls } from "./tls.ts";
import { type PostgresUrl, parseHosts } from "./url.ts";

/** These take precedence over what the driver reads from the URL and the environment. */
export interface DriverOptions {
  readonly ssl?: Tls;
  readonly path?: string;
  readonly user?: string;
  readonly pass?: string;
  readonly database?: string;
}

/** Without a URL, the options come from the PG* variables alone. Throws `InvalidArgument`, naming the parameter. */
export function driverOptions(location: PostgresUrl | undefined, logger: Logger = silentLogger): DriverOptions {
  const env = environment();
  const { url, parameters = {} } = location ?? {};
  const hosts = parseHosts(url, env);
  const { host, port } = hosts[0]!;
  const socketDirectory = location?.socketDirectory ?? (host.startsWith("/") ? host : undefined);
  let ssl = resolveTls(
    parameters,
    env,
    hosts.map((address) => address.host),
  );
  if (requiresChannelBinding(parameters, env)) {
    (logger === silentLogger ? processWarningLogger : logger).log(
      "warn",
      "The Postgres driver does not support channel_binding=require; verifying the server's certificate and host name instead (sslmode=verify-full).",
    );
  } else if (socketDirectory) ssl = false;
  // `ssl` and PGSSL are the driver's own settings, which the default must not weaken.
  else if (!/[?&]ssl=/.test(url ?? "") && !env.PGSSL) ssl ??= "prefer";
  return {
    ...loginOptions(location),
    ...(ssl === undefined ? {} : { ssl }),
    ...(socketDirectory ? { path: `${socketDirectory}/.s.PGSQL.${port}` } : {}),
  };
}

/** For an empty option, the driver uses the URL. It would read the PG* variables too, but without trimming them. */
function loginOptions(location: PostgresUrl | undefined): DriverOptions {
  const env = environment();
  const { url = "", parameters = {} } = location ?? {};
  const [, user, password, database] = /\/\/(?:([^:/?]*):?([^/?]*)@)?[^/?]*\/?([^?]*)/.exec(url) ?? [];
  return {
    user: parameters.user || (!user && (env.PGUSERNAME || env.PGUSER)) || "",
    pass: parameters.password || (!password && env.PGPASSWORD) || "",
    database: parameters.dbname || (!database && env.PGDATABASE) || "",
  };
}
