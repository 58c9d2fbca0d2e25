import type { CompiledGraph } from "../state-graph/compiled-graph.ts";
import type { RemoteGraphOf } from "./connect-graph.ts";
import type { ServerOptions } from "./server-connection.ts";

/**
 * Returns a graph or entrypoint that `agentmatic serve` provides. It loads the `connectGraph` of `agentmatic/client` on demand.
 *
 * @throws `InvalidArgument` for an invalid option, `Unauthenticated` or `PermissionDenied` for the token, and `NotFound` if
 * no worker has registered the graph.
 */
export async function connectGraph<Deployed extends { readonly name: string } = CompiledGraph>(
  name: string,
  options: ServerOptions,
): Promise<RemoteGraphOf<Deployed>> {
  return await (await import("./connect-graph.ts")).connectGraph<Deployed>(name, options);
}
