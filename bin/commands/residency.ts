/** `agentmatic residency …` and `agentmatic audit`: read and verify the residency audit records in a store. */

import process from "node:process";
import type { Command } from "commander";
import { auditKeyFrom } from "../../adapters/host/config/audit-key.ts";
import { environment } from "../../adapters/host/config/environment.ts";
import { zonesFrom } from "../../adapters/host/config/residency-zones.ts";
import { openStore } from "../../adapters/open-store/open-store-from-url.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { systemPorts } from "../../src/ports.ts";
import type { AuditEntry } from "../../src/run/residency/audit/audit-record.ts";
import { type AuditFinding, auditRun, auditRuns, pruneAuditRecords } from "../../src/run/residency/audit/audit-runs.ts";
import { listBlindSpots } from "../../src/run/residency/outbound/blind-spots.ts";
import type { GuardMode } from "../../src/run/residency/outbound/outbound-settings.ts";
import { Zones } from "../../src/run/residency/zones.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { parseRegion } from "../../src/storage/checkpoint/store-identity-region.ts";
import { forgetThreadRules } from "../../src/storage/retention/expiry/forget-thread-rules.ts";
import { storeSetting, withConfiguredStore } from "../project/configured-store.ts";
import { timeOption } from "../settings/option-parsers.ts";
import { addAllowList } from "./allow-list.ts";
import { formatCount } from "./format-count.ts";
import { formatTable, outputFor } from "./output.ts";
import { appOption, storeOption } from "./store-option.ts";

interface Options {
  readonly store?: string;
}

interface ForgetOptions extends Options {
  readonly before?: number;
  readonly rules?: boolean;
}

export function defineResidency(residency: Command): void {
  residency
    .command("set-region <region>")
    .description("permanently set the region of a store that was set up without one")
    .option("--yes", "confirm that every process using the store is stopped")
    .option(...storeOption)
    .option(...appOption)
    .action(async (name: string, options: Options & { readonly yes?: boolean }, command: Command) => {
      const region = parseRegion(name);
      const unknown = new Zones(zonesFrom(environment())).explainUnknown(region);
      if (unknown) process.stderr.write(`warning: ${unknown}\n`);
      if (!options.yes) {
        throw invalid(
          "--yes",
          "is required. The region cannot be changed later, and running processes would ignore residency rules: stop every worker and application that uses the store first.",
        );
      }
      await setStoreRegion(options, region);
      outputFor(command).print({ region }, () => `The store is now in region ${region}.`);
    });

  residency
    .command("show <run>")
    .description("show and verify a run's residency record")
    .option(...storeOption)
    .option(...appOption)
    .action(async (runId: string, options: Options, command: Command) => {
      await withStoreAndAuditKey(options, async (store, key) => {
        const finding = await auditRun(store, runId, key);
        if (!finding)
          throw new AgentmaticError("NotFound", `run ${runId} is not in the store, or has no residency rule`);
        const mode = guardModeOf(finding);
        const limits = mode ? [formatUnseen(mode)] : [];
        outputFor(command).print(finding, () =>
          [formatRecord(finding), ...formatProblems(finding), ...limits].join("\n"),
        );
        if (finding.problems.length > 0) process.exitCode = 1;
      });
    });

  residency
    .command("forget")
    .description("delete the residency records of runs whose threads were deleted")
    .addOption(timeOption("--before <time>", "select records last written before this date or age, such as 400d"))
    .option("--rules", "delete the rules of all threads that are gone; a thread that reuses an ID then has no rule")
    .option(...storeOption)
    .option(...appOption)
    .action(async ({ before, rules: forgetsRules, ...options }: ForgetOptions, command: Command) => {
      if (before === undefined && !forgetsRules) throw invalid("--before", "is required, unless you pass --rules");
      await withStoreAndAuditKey(options, async (store) => {
        const records = before === undefined ? 0 : await pruneAuditRecords(store, before);
        const rules = forgetsRules ? await forgetThreadRules(store, systemPorts) : undefined;
        const alsoRules = rules === undefined ? "" : ` and ${formatCount(rules, "rule")}`;
        outputFor(command).print({ records, rules }, () => `${formatCount(records, "record")}${alsoRules} deleted`);
      });
    });

  addAllowList(residency);
}

export function defineAudit(audit: Command): void {
  audit
    .addOption(
      timeOption("--since <time>", "select runs accepted since this date or age, such as 7d").makeOptionMandatory(),
    )
    .option(...storeOption)
    .option(...appOption)
    .action(async ({ since, ...options }: Options & { readonly since: number }, command: Command) => {
      await withStoreAndAuditKey(options, async (store, key) => {
        const output = outputFor(command);
        const problems: string[] = [];
        const runsByMode = new Map<GuardMode, number>();
        const transferred: { readonly host: string; readonly region: string }[] = [];
        let runs = 0;
        for await (const finding of auditRuns(store, since, key)) {
          runs++;
          const mode = guardModeOf(finding);
          if (mode) runsByMode.set(mode, (runsByMode.get(mode) ?? 0) + 1);
          problems.push(...formatProblems(finding));
          transferred.push(...(finding.transfers ?? []));
          const { entries: _entries, ...summary } = finding;
          output.print(summary, () => formatFinding(finding));
        }
        const unseen = [...runsByMode].map(([guard, count]) => ({ guard, runs: count, what: listBlindSpots(guard) }));
        const transfers = [...Map.groupBy(transferred, formatTransfer).values()].map((same) => ({
          ...same[0]!,
          runs: same.length,
        }));
        output.print(
          {
            runs,
            problems: problems.length,
            ...(transfers.length > 0 && { transfers }),
            ...(unseen.length > 0 && { unseen }),
          },
          () => {
            const total = `${formatCount(runs, "run")} with a residency rule, ${formatCount(problems.length, "problem")} in what was recorded`;
            const limits = unseen.map((each) => formatUnseen(each.guard, each.runs === runs ? "all" : each.runs));
            const approved = transfers.map(
              (each) => `APPROVED TRANSFER to ${formatTransfer(each)}: ${formatCount(each.runs, "run")}`,
            );
            return [...problems, total, ...approved, ...limits].join("\n");
          },
        );
        if (problems.length > 0) process.exitCode = 1;
      });
    });
}

async function setStoreRegion(options: Options, region: string): Promise<void> {
  const setting = await storeSetting(options, environment(), process.cwd());
  const store = typeof setting === "string" ? await openStore(setting) : setting;
  try {
    if (!store.setRegion) throw invalid("--store", "must be the URL of a Postgres, Redis, S3 or SQLite store");
    await store.setRegion(region);
  } finally {
    await store.close();
  }
}

async function withStoreAndAuditKey(
  options: Options,
  work: (store: Saver, key?: Uint8Array) => Promise<void>,
): Promise<void> {
  const key = auditKeyFrom(environment());
  await withConfiguredStore(options, (store) => work(store, key));
}

function formatFinding({ runId, status, regions, hosts, transfers, handoffs, refusals }: AuditFinding): string {
  const more = [
    ...(handoffs > 0 ? [`${handoffs} hand-offs`] : []),
    ...(refusals > 0 ? [formatCount(refusals, "rejection")] : []),
    ...(hosts ? [`contacted ${hosts.join(", ")}`] : []),
    ...(transfers ? [`transferred to ${transfers.map(formatTransfer).join(", ")}`] : []),
  ];
  return [runId, status, regions.join(", ") || "on no worker", ...more].join("  ");
}

function formatTransfer({ host, region }: { readonly host: string; readonly region: string }): string {
  return `${host} in ${region || "no known region"}`;
}

/** Undefined for a run that no worker executed. */
function guardModeOf({ guard, regions }: AuditFinding): GuardMode | undefined {
  return regions.length > 0 ? (guard ?? "off") : undefined;
}

function formatUnseen(mode: GuardMode, runs?: number | "all"): string {
  const which = runs === undefined ? "" : ` in ${runs} of these runs`;
  const guard = mode === "off" ? "no outbound guard on record" : `outbound guard: ${mode}`;
  return `NOT SEEN${which} (${guard}): ${listBlindSpots(mode).join(", ")}`;
}

function formatRecord({ entries }: AuditFinding): string {
  const head = ["AT", "EVENT", "REGION", "ATTEMPT", "WORKER", "STORE", "REASON"];
  return formatTable(head, entries.map(rowOf));
}

function rowOf({ atMs, event, region, attempt, worker, store, gate, reason }: AuditEntry): readonly string[] {
  const why = gate === "" ? reason : `gate ${gate}`;
  const where = `${store.id} in ${store.region || "no known region"}`;
  return [new Date(atMs).toISOString(), event, region || "-", String(attempt), worker || "-", where, why || "-"];
}

function formatProblems({ runId, problems }: AuditFinding): readonly string[] {
  return problems.map((problem) => `PROBLEM run ${runId}: ${problem}`);
}
