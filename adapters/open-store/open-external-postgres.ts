/** Opens an external Postgres database, such as an import source, with the same URL rules as `PostgresSaver`. */
import type { Options, Sql } from "postgres";
import { invalid } from "../../src/errors.ts";

/**
 * Creates a client that connects lazily. Throws `InvalidArgument` without quoting the URL, which may contain a
 * password.
 */
export async function openExternalPostgres(
  url: string,
  field: string,
  options: Options<Record<string, never>>,
): Promise<Sql> {
  const [{ default: postgres }, { parseUrl }, { driverOptions }] = await Promise.all([
    import("postgres"),
    import("../postgres/connection/url.ts"),
    import("../postgres/connection/driver-options.ts"),
  ]);
  const location = parseUrl(url, field);
  const driver = driverOptions(location);
  let sql: Sql;
  try {
    sql = postgres(location.url!, { ...options, ...driver });
  } catch {
    // The driver's own error repeats the URL.
    throw invalid(field, "is not a Postgres URL that the driver can read: in a password, write # as %23 and % as %25");
  }
  // The driver would throw for an invalid port later, inside a timer, and crash the process.
  if (sql.options.port.every((port) => port > 0 && port < 65_536)) return sql;
  throw invalid(field, "has a port that is not a number from 1 to 65535");
}
