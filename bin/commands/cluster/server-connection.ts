/** Connects commands to the runs API selected by the global options. */

import type { Command } from "commander";
import { connectRuns, type RunsClient } from "../../../adapters/cluster/runs-client.ts";
import { isMountedService, originOf } from "../../../adapters/cluster/transport/mounted-service-transport.ts";
import { environment, splitList } from "../../../adapters/host/config/environment.ts";
import { outgoingTokenFrom } from "../../../adapters/host/config/outgoing-token.ts";
import { tlsFrom } from "../../../adapters/host/options/tls-options.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { allowOwnHost } from "../../../src/run/residency/outbound/own-hosts.ts";
import { defaultServer } from "../../settings/default-server.ts";
import { type Output, outputFor } from "../output.ts";
import { explainTlsError } from "./explain-tls-error.ts";
import { commandRegion, storeFlagOf, withStoreRuns } from "./store-connection.ts";

/** The most records that the runs API returns for one request. */

export const maxPageSize = 1_000;

/** Returns the addresses from --server or AGENTMATIC_SERVER. */
export function serversOf(command: Command): readonly string[] {
  const { server = environment().AGENTMATIC_SERVER || defaultServer } = command.optsWithGlobals<{ server?: string }>();
  return splitList(server);
}

/** Reads the client's TLS settings and bearer token from the environment. */
export function credentials(): { tls: ReturnType<typeof tlsFrom>; token: ReturnType<typeof outgoingTokenFrom> } {
  return { tls: tlsFrom(environment()), token: outgoingTokenFrom(environment()) };
}

/** A command that has loaded the project's module is under the outbound guard, which must let it reach its server. */
export function connectToServers(servers: readonly string[], httpVersion?: "1.1"): RunsClient & Required<RunsApi> {
  const options = { ...credentials(), region: commandRegion(), httpVersion };
  for (const server of servers) allowOwnHost(new URL(originOf(server, options.tls !== undefined)));
  return connectRuns(servers.length === 1 ? servers[0]! : servers, options);
}

/** Runs `work` with a client of the server, or of the store if the command has --store or --app, and closes it afterwards. */
export async function withRunsClient<T>(
  command: Command,
  work: (runs: Required<RunsApi>, output: Output) => Promise<T>,
): Promise<T> {
  if (storeFlagOf(command)) return await withStoreRuns(command, (runs) => work(runs, outputFor(command)));
  const servers = serversOf(command);
  await using runs = connectToServers(servers, await detectHttpVersion(servers));
  try {
    return await work(runs, outputFor(command));
  } catch (thrown) {
    throw explainConnectionError(thrown, servers, command);
  }
}

/** A URL without a path may name a gRPC port, or a web backend that serves the runs API at its root. Reads decide, since a write could not be sent twice. */
async function detectHttpVersion(servers: readonly string[]): Promise<"1.1" | undefined> {
  const [server = ""] = servers;
  if (servers.length > 1 || !server.includes("://") || isMountedService(server)) return undefined;
  const answers = async (httpVersion?: "1.1") => {
    await using runs = connectToServers(servers, httpVersion);
    return await runs.workers().then(
      () => true,
      (thrown) => AgentmaticError.is(thrown, "Unauthenticated", "PermissionDenied"),
    );
  };
  return !(await answers()) && (await answers("1.1")) ? "1.1" : undefined;
}

/** The wording of Node, Deno and Bun for a port that nothing listens on. */
const refusedConnection = /ECONNREFUSED|connection refused|unable to connect|fetch failed/i;

function explainConnectionError(thrown: unknown, servers: readonly string[], command: Command): unknown {
  const tlsProblem =
    AgentmaticError.is(thrown, "Unavailable", "Internal") && explainTlsError(servers.join(", "), thrown);
  if (tlsProblem) return new AgentmaticError("Unavailable", tlsProblem, { cause: thrown });
  if (!AgentmaticError.is(thrown, "Unavailable") || !refusedConnection.test(thrown.message)) return thrown;
  const message =
    `The request to ${servers.join(", ")} failed: ${thrown.message}\n` +
    'If no server is running there, start one with "agentmatic dev" or "agentmatic serve", or name another with ' +
    "--server or AGENTMATIC_SERVER." +
    (command.options.some(({ long }) => long === "--app")
      ? " For an app without a server, add --app or --store URL."
      : "");
  return new AgentmaticError("Unavailable", message, { cause: thrown, details: thrown.details });
}
