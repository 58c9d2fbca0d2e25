/** `agentmatic erase`: deletes all stored data of one tenant or caller. */

import { type Command, Option } from "commander";
import { AgentmaticError } from "../../src/errors.ts";
import { type Erased, erase } from "../../src/savers/retention/erasure.ts";
import { withConfiguredStore } from "../settings/configured-store.ts";
import { outputFor } from "./output.ts";

interface Options {
  readonly tenant?: string;
  readonly subject?: string;
  readonly dryRun?: boolean;
  readonly cancel?: boolean;
  readonly store?: string;
}

export function addErase(program: Command): void {
  program
    .command("erase")
    .description("delete all threads, runs, schedules and records of a tenant or caller")
    .addOption(new Option("--tenant <name>", "erase this tenant").conflicts("subject"))
    .option("--subject <name>", "erase this caller, including every thread on which it started a run")
    .option("--dry-run", "report what would be deleted without deleting it")
    .option("--cancel", "cancel unfinished runs first")
    .option("--store <url>", "store URL (default: the same as for agentmatic-worker)")
    .action(async ({ tenant, subject, dryRun = false, cancel = false, ...storeFlags }: Options, command: Command) => {
      const owner = tenant === undefined ? subject && { caller: subject } : { tenant };
      if (!owner) throw new AgentmaticError("InvalidArgument", "--tenant or --subject must be given");
      const erased = await withConfiguredStore(storeFlags, (store) => erase(store, owner, { dryRun, cancel }));
      outputFor(command).print(erased, () => formatResult(erased, dryRun));
    });
}

function formatResult({ threads, runs, documents, mentions }: Erased, dryRun: boolean): string {
  const counts = `${threads} threads, ${runs} runs and ${documents} documents`;
  if (dryRun) return `would remove ${counts}`;
  const rest =
    mentions.length === 0
      ? ["no other references to the name were found in the store's listings"]
      : mentions.map(formatMention);
  return [`removed ${counts}`, ...rest].join("\n");
}

function formatMention(location: string): string {
  return `still referenced in ${location}`;
}
