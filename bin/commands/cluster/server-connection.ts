/** Connects commands to the runs API selected by the global options. */

import { readFileSync } from "node:fs";
import type { Command } from "commander";
import { connectRuns, type RunsClient } from "../../../adapters/cluster/runs-client.ts";
import { environment, splitList } from "../../../adapters/host/config/environment.ts";
import { readTextFile } from "../../../adapters/host/config/read-text-file.ts";
import { invalid } from "../../../src/errors.ts";
import type { Json } from "../../../src/run/request/json-types-and-limits.ts";
import { defaultServer } from "../../worker-cli/listen-address.ts";
import { tlsFrom } from "../../worker-cli/tls-options.ts";
import { createOutput, type Output } from "../output.ts";

interface Globals {
  readonly server?: string;
  readonly json?: boolean;
}

/** The default address of `agentmatic dev`. */

export const maxPageSize = 1_000;

export function outputFor(command: Command): Output {
  return createOutput(command.optsWithGlobals<Globals>().json);
}

/** Returns the addresses from --server or AGENTMATIC_SERVER. */
export function serversOf(command: Command): readonly string[] {
  const { server = environment().AGENTMATIC_SERVER || defaultServer } = command.optsWithGlobals<Globals>();
  return splitList(server);
}

/** Reads the client's TLS settings and bearer token from the environment. */
export function credentials(): { tls: ReturnType<typeof tlsFrom>; token: string | undefined } {
  return { tls: tlsFrom(environment()), token: environment().AGENTMATIC_TOKEN || undefined };
}

/** Runs `work` with a client and closes the client afterwards. */
export async function withRunsClient<T>(
  command: Command,
  work: (runs: RunsClient, output: Output) => Promise<T>,
): Promise<T> {
  const servers = serversOf(command);
  await using runs = connectRuns(servers.length === 1 ? servers[0]! : servers, credentials());
  return await work(runs, outputFor(command));
}

/** Parses JSON text, the file in `@FILE`, or stdin for `@-`. Throws `InvalidArgument` that names the option. */
export function parseJson(field: string, text: string): Json {
  const json = text.startsWith("@") ? readInput(field, text.slice(1)) : text;
  try {
    return JSON.parse(json.trim()) as Json;
  } catch {
    throw invalid(field, `${text} is not JSON; a string needs its own quotes, as in '"yes"'`);
  }
}

function readInput(field: string, file: string): string {
  try {
    return file === "-" ? readFileSync(0, "utf8") : readTextFile(file);
  } catch {
    throw invalid(field, `${file} cannot be read; check the path and file permissions`);
  }
}
