import { openGraph } from "../../url-client/connect-graph.ts";
import type { ServerOptions } from "../../url-client/server-connection.ts";
import { checkUserOption } from "../durable/check-settings.ts";
import { createTurnClient, type UserOption } from "./caller/create-turn-client.ts";
import type { TurnClient } from "./caller/turn-client-interface.ts";
import { checkSize } from "./caller/turn-input.ts";
import type { TurnFrame } from "./caller/turn-protocol.ts";

/** Options for `connectTurn`. */
export interface ConnectTurnOptions<Input = never> extends ServerOptions, UserOption<Input> {}

type AnyTurn = (input: never) => Promise<unknown>;

/**
 * Returns a turn that `agentmatic serve` provides. It needs only `fetch` and a backend's credentials.
 *
 * @throws The same errors as `connectGraph`.
 * @example
 * ```ts
 * import type { answer as deployed } from "./turns.ts";
 * const answer = await connectTurn<typeof deployed>("chat", { url, token });
 * ```
 */
export async function connectTurn<Deployed extends AnyTurn = (input: unknown) => Promise<Response>>(
  name: string,
  options: ConnectTurnOptions<Parameters<Deployed>[0]>,
): Promise<TurnClient<Parameters<Deployed>[0], Awaited<ReturnType<Deployed>>>> {
  const { user, ...server } = options ?? {};
  checkUserOption(user);
  const graph = await openGraph(name, server as ServerOptions, "graph");
  return createTurnClient((call) => {
    checkSize("input", call.input, "A URL client sends its whole input, so pass the URLs of attachments instead");
    return graph.callTurn(call) as AsyncIterable<TurnFrame>;
  }, user) as never;
}
