/** Tells the service which tenant a server has established for its caller. */

import { type Owned, resolveTenant } from "../owner.ts";
import type { ChildView } from "./child-runs-api.ts";
import { withMiddleware } from "./middleware.ts";
import type { RunsApi } from "./runs-api.ts";

/** Confines `runs` to the tenant that a server's `contextOf` has named, if any. Unlike with a token, IDs stay as they are. */
export function confineToContext<Runs extends RunsApi>(runs: Runs, context: Owned): Runs | Required<RunsApi> {
  const tenant = resolveTenant({ context });
  return tenant === undefined ? runs : confineToTenant(runs, tenant);
}

/** Makes every call for `tenant`. Of two such wrappers, the one nearer to the service decides. */
export function confineToTenant(runs: RunsApi, tenant: string): Required<RunsApi> {
  return withMiddleware(runs, {
    request: ({ request }) => ({ ...request, confinedTo: tenant }),
    results: {
      children: (page) => ({ ...page, children: page.children.map((child) => hideIfForeign(child, tenant)) }),
    },
  });
}

/** `ctx.submit` can start a run for another tenant than its caller's. */
function hideIfForeign(child: ChildView, tenant: string): ChildView {
  if (child.tenant === undefined || child.tenant === tenant) return child;
  const { graph, detached } = child;
  const status = child.runId === "" ? child.status : "accepted";
  return { runId: "", graph, status, detached, childCount: 0, problem: "It is for another tenant." };
}
