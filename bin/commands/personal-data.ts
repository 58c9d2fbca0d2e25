/** `agentmatic erase` and `agentmatic export`: delete or print all stored data of one tenant or person. */

import { once } from "node:events";
import process from "node:process";
import { type Command, Option } from "commander";
import { environment } from "../../adapters/host/config/environment.ts";
import { escapeControls } from "../../adapters/host/logging/escape-controls.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { DataSubject } from "../../src/run/data-subject.ts";
import { omitUndefined } from "../../src/server/http/request-body.ts";
import { type Erased, erase } from "../../src/storage/retention/erasure/erasure.ts";
import { exportPersonalData, onlyInTenantsError } from "../../src/storage/retention/personal-export/personal-export.ts";
import { withConfiguredStore } from "../project/configured-store.ts";
import { formatCount } from "./format-count.ts";
import { outputFor } from "./output.ts";
import { appOption, storeOption } from "./store-option.ts";

interface Options {
  readonly tenant?: string;
  readonly user?: string;
  readonly subject?: string;
  readonly store?: string;
}

export function defineErase(eraseCommand: Command): void {
  addSubjectOptions(eraseCommand)
    .option("--dry-run", "report what would be deleted without deleting it")
    .option("--cancel", "cancel unfinished runs first")
    .action(async (options: Options & { dryRun?: boolean; cancel?: boolean }, command: Command) => {
      const { dryRun = false, cancel = false } = options;
      const subject = subjectOf(options);
      const erased = await withConfiguredStore(options, (store) => erase(store, subject, { dryRun, cancel }));
      outputFor(command).print(erased, () => formatResult(erased, dryRun));
      if (erased.foundInTenants && erased.threads + erased.documents === 0)
        throw onlyInTenantsError(erased.foundInTenants);
    });
}

export function defineExport(exportCommand: Command): void {
  addSubjectOptions(exportCommand)
    .option("--region <region>", "this machine's region, for data with a residency rule (default: AGENTMATIC_REGION)")
    .action(async (options: Options & { region?: string }, command: Command) => {
      const { region = environment().AGENTMATIC_REGION } = options;
      const { json } = command.optsWithGlobals<{ json?: boolean }>();
      const subject = subjectOf(options);
      await withConfiguredStore(options, async (store) => {
        let count = 0;
        for await (const record of exportPersonalData(store, subject, { region }))
          await write(
            json ? `${JSON.stringify(record)}\n` : `${count++ === 0 ? "[" : ","}\n${JSON.stringify(record, null, 2)}`,
          );
        if (!json) await write(count === 0 ? "[]\n" : "\n]\n");
      });
    });
}

function addSubjectOptions(command: Command): Command {
  return command
    .option("--tenant <name>", "the person's tenant; on its own, the whole tenant")
    .addOption(
      new Option("--user <name>", "the person, including every thread on which they had a run").conflicts("subject"),
    )
    .option("--subject <name>", "like --user, and also match records that have this name as their caller")
    .option(...storeOption)
    .option(...appOption);
}

function subjectOf({ tenant, user, subject: caller }: Options): DataSubject {
  if ((tenant ?? user ?? caller) !== undefined) return omitUndefined({ tenant, user, caller }) as DataSubject;
  throw new AgentmaticError("InvalidArgument", "--tenant, --user or --subject must be given");
}

/** Waits for a slow reader, because an export may not fit in memory. */
async function write(text: string): Promise<void> {
  if (!process.stdout.write(escapeControls(text))) await once(process.stdout, "drain");
}

function formatResult({ threads, runs, documents, mentions, foundInTenants = [] }: Erased, dryRun: boolean): string {
  const isUnknown = threads + runs + documents === 0;
  return [
    `${dryRun ? "would remove" : "removed"} ${formatCount(threads, "thread")}, ${formatCount(runs, "run")} and ${formatCount(documents, "document")}`,
    ...(isUnknown
      ? ["nothing was found to erase; check the name, --tenant and --store, unless it is erased already"]
      : []),
    ...foundInTenants.map(
      (tenant) => `a user of this name in tenant ${tenant} is kept; add --tenant ${tenant} to erase them`,
    ),
    ...mentions.map((location) => `still referenced in ${location}`),
    ...(dryRun || mentions.length > 0 ? [] : ["no other references to the name were found in the store's listings"]),
  ].join("\n");
}
