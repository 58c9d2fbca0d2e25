/** Translates libpq's TLS parameters and variables, most of which the driver does not support. */
import { isIP } from "node:net";
import { invalid } from "../../../src/errors.ts";
import { normalizePem, readTextFile } from "../../host/config/read-text-file.ts";

/** The value of the driver's `ssl` option. */
export type Tls = false | "prefer" | "require" | TlsFiles;

interface TlsFiles {
  readonly rejectUnauthorized: boolean;
  /** The IP address that the certificate must match. The driver passes on only host names. */
  readonly host?: string;
  readonly ca?: string;
  readonly cert?: string;
  readonly key?: string;
  /** Set to skip the host name check, as `verify-ca` does. */
  readonly checkServerIdentity?: () => undefined;
}

type Settings = Readonly<Record<string, string | undefined>>;

const modes: readonly string[] = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];

/**
 * Reads TLS settings from URL parameters, then from the PGSSL* variables
 * (https://www.postgresql.org/docs/current/libpq-ssl.html). Returns undefined if there are none, and throws
 * `InvalidArgument` for invalid ones.
 */
export function resolveTls(
  parameters: Settings = {},
  env: Settings = {},
  hosts: readonly string[] = [],
): Tls | undefined {
  const setting = (name: string): string | undefined => parameters[name] || env[`PG${name.toUpperCase()}`];
  const mode = effectiveMode(parameters, env);
  const [authority, certificate, key] = [setting("sslrootcert"), setting("sslcert"), setting("sslkey")];
  if (mode === undefined)
    return authority || certificate ? resolveTls({ ...parameters, sslmode: "verify-full" }, env, hosts) : undefined;
  if (mode === "disable") return false;
  const isPlain = !authority && !certificate;
  // As in libpq, `require` verifies the certificate if a CA is given.
  const verifies = mode.startsWith("verify-") || (mode === "require" && authority);
  if (!verifies && isPlain) return mode === "require" ? "require" : "prefer";
  return {
    rejectUnauthorized: Boolean(verifies),
    ...(authority && authority !== "system" ? { ca: readPem("sslrootcert", authority) } : {}),
    ...(certificate ? { cert: readPem("sslcert", certificate) } : {}),
    ...(key ? { key: readPem("sslkey", key) } : {}),
    ...(mode === "verify-full" ? expectedAddress(hosts) : {}),
    ...(mode === "verify-full" || !verifies ? {} : { checkServerIdentity: () => undefined }),
  };
}

export function requiresChannelBinding(parameters: Settings, env: Settings): boolean {
  return (parameters.channel_binding || env.PGCHANNELBINDING) === "require";
}

function effectiveMode(parameters: Settings, env: Settings): string | undefined {
  const given = parameters.sslmode || env.PGSSLMODE || undefined;
  // `no-verify` is node-postgres' name for libpq's `require`.
  const mode = given === "no-verify" ? "require" : given;
  if (mode !== undefined && !modes.includes(mode))
    throw invalid("sslmode", `must be one of ${modes.join(", ")}, got "${mode}"`);
  if (requiresChannelBinding(parameters, env)) {
    if (mode === "disable") throw invalid("channel_binding", '"require" needs TLS. Remove sslmode=disable.');
    // The driver lacks channel binding. Full verification is the other defence against a man in the middle.
    return "verify-full";
  }
  // Prisma's way to ask for verification.
  return parameters.sslaccept === "strict" && mode !== "disable" ? "verify-full" : mode;
}

/** Node checks the certificate against `localhost` unless it is given the IP address. */
function expectedAddress(hosts: readonly string[]): { host?: string } {
  const address = hosts.find((host) => isIP(host) !== 0);
  if (address === undefined) return {};
  if (hosts.length === 1) return { host: address };
  throw invalid(
    "sslmode",
    `verify-full cannot check the IP address ${address} in a list of several hosts. Use host names.`,
  );
}

function readPem(name: string, path: string): string {
  return normalizePem(readTextFile(path, name));
}
