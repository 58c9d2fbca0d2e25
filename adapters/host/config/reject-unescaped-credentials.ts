/** Detects unescaped credentials in a store URL. */
import { invalid } from "../../../src/errors.ts";

/**
 * Throws `InvalidArgument` if an `@` follows the parsed host outside a parameter value. The "host" is then really part
 * of the password, which would leak into DNS lookups and error messages.
 */
export function rejectUnescapedCredentials(url: string, field: string): void {
  const afterHost = url
    .replace(/^[^/]*\/\/[^/?#]*/, "")
    // Before the first `?`, an `&` begins no parameter.
    .replace(/\?.*/s, (query) => query.replace(/([?&][^=&]*=)[^&]*/g, "$1"));
  if (!afterHost.includes("@")) return;
  const advice = "in a password, write @ as %40, / as %2F, ? as %3F and # as %23; in a database name, write @ as %40";
  throw invalid(field, `contains an unescaped @ after the host: ${advice}`);
}
