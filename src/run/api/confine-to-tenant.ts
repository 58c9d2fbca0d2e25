/** Tells the service which tenant a server has established for its caller. */

import { type Owned, resolveTenant } from "../owner.ts";
import { withMiddleware } from "./middleware.ts";
import type { RunsApi } from "./runs-api.ts";

/** Confines `runs` to the tenant that a server's `contextOf` has named, if any. Unlike with a token, IDs stay as they are. */
export function confineToContext<Runs extends RunsApi>(runs: Runs, context: Owned): Runs | Required<RunsApi> {
  const tenant = resolveTenant({ context });
  return tenant === undefined ? runs : confineToTenant(runs, tenant);
}

/** Makes every call for `tenant`. Of two such wrappers, the one nearer to the service decides. */
export function confineToTenant(runs: RunsApi, tenant: string): Required<RunsApi> {
  return withMiddleware(runs, { request: ({ request }) => ({ ...request, confinedTo: tenant }) });
}
