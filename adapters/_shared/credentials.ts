/** User and password in a store's URL. */
import { invalid } from "../../src/errors.ts";

/**
 * Throws `InvalidArgument` for an `@` behind what is read as the host, but for one in a parameter's value. That "host" is
 * a piece of the password then, which would be looked up in the DNS and named in errors.
 */
export function checkCredentials(url: string, field: string): void {
  const behind = url
    .replace(/^[^/]*\/\/[^/?#]*/, "")
    // Before the first `?`, an `&` begins no parameter.
    .replace(/\?.*/s, (query) => query.replace(/([?&][^=&]*=)[^&]*/g, "$1"));
  if (!behind.includes("@")) return;
  const advice =
    "in a password, write @ as %40, / as %2F, ? as %3F and # as %23; in the name of a database, @ as %40 too";
  throw invalid(field, `has an @ behind its host: ${advice}`);
}
