/** `agentmatic doctor`: checks a setup, or samples a worker and reports whether a cluster would help. */
import { availableParallelism } from "node:os";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import type { Command } from "commander";
import { AgentmaticError } from "../../../src/errors.ts";
import { integerOption } from "../../settings/option-parsers.ts";
import { formatTable, outputFor } from "../output.ts";
import { defaultWorkerAddress, inspectSetup } from "./inspect-setup.ts";
import { type Diagnosis, diagnose, type MetricsSample, parseSample } from "./scaling-diagnosis.ts";

const defaultMetrics = "127.0.0.1:9091";
const sampleIntervalMs = 1_000;
const maxSeconds = 86_400;
const maxCores = 4_096;

export function defineDoctor(doctor: Command): void {
  doctor
    .option(
      "--setup",
      `check the store, workers, credentials, versions, regions and clocks (the default unless ${defaultMetrics} serves metrics)`,
    )
    .option("--store <url>", "store to check (default: the same as for agentmatic-worker)")
    .option(
      "--workers <addresses>",
      `comma-separated workers to check (default: those of --server, AGENTMATIC_WORKERS or ${defaultWorkerAddress})`,
    )
    .option("--graphs <module>", "compare these graphs with the workers' versions (default: AGENTMATIC_GRAPHS)")
    .addOption(
      integerOption(
        "--seconds <n>",
        "sampling duration; use a longer one to detect memory growth",
        maxSeconds,
        2,
      ).default(30),
    )
    .addOption(integerOption("--cores <n>", "CPU cores on the worker's host (default: this machine's)", maxCores))
    .action(async (address: string | undefined, { seconds, cores }: Flags, command: Command) => {
      if (address === undefined && (await wantsSetupCheck(command))) return await reportSetup(command);
      const metrics = address ?? defaultMetrics;
      const url = metrics.includes("://") ? metrics : `http://${metrics}/metrics`;
      const samples: MetricsSample[] = [await scrape(url)];
      for (let second = 1; second <= seconds; second++) {
        await sleep(sampleIntervalMs);
        samples.push(await scrape(url));
      }
      const diagnosis = diagnose(samples, cores ?? availableParallelism());
      outputFor(command).print(diagnosis, () => formatDiagnosis(diagnosis));
    });
}

interface Flags {
  readonly seconds: number;
  readonly cores?: number;
}

async function wantsSetupCheck(command: Command): Promise<boolean> {
  const isGiven = (option: string) => command.getOptionValueSourceWithGlobals(option) === "cli";
  if (["setup", "store", "workers", "graphs"].some(isGiven)) return true;
  if (["seconds", "cores"].some(isGiven)) return false;
  return isGiven("server") || (await scrape(`http://${defaultMetrics}/metrics`).catch(() => undefined)) === undefined;
}

async function reportSetup(command: Command): Promise<void> {
  const checks = await inspectSetup(command.optsWithGlobals());
  const ok = checks.every(({ status }) => status !== "failed");
  const rows = checks.map(({ status, area, message }) => [status, area, message]);
  outputFor(command).print({ ok, checks }, () => formatTable(["STATUS", "CHECK", "RESULT"], rows));
  if (!ok) process.exitCode = 1;
}

async function scrape(url: string): Promise<MetricsSample> {
  const { origin, pathname } = URL.parse(url) ?? { origin: "the worker", pathname: "" };
  // Error messages omit the URL's credentials and query.
  const safeUrl = `${origin}${pathname}`;
  const response = await fetch(url).catch((cause: unknown) => {
    throw new AgentmaticError("Unavailable", `${safeUrl} is unreachable: start the worker with --metrics`, { cause });
  });
  if (!response.ok) throw new AgentmaticError("Unavailable", `${safeUrl} returned HTTP ${response.status}`);
  return parseSample(await response.text(), performance.now());
}

function formatDiagnosis({ verdict, findings, ...summary }: Diagnosis): string {
  const rows = [
    ["peak concurrent runs", String(summary.runsAtOnce)],
    ["peak queue depth", String(summary.queueDepth)],
    ["peak event loop delay", `${Math.round(summary.loopDelaySeconds * 1_000)} ms`],
    ["busy CPU cores", summary.coresBusy.toFixed(2)],
    ["run time spent waiting", summary.waiting === undefined ? "-" : `${Math.round(summary.waiting * 100)} %`],
    ["memory", `${(summary.memoryBytesPerMinute / 1_048_576).toFixed(1)} MiB a minute`],
  ];
  const head = [`in ${Math.round(summary.seconds)} s`, ""];
  return `${formatTable(head, rows)}\n\n${[`${verdict}.`, ...findings.map((finding) => `- ${finding}`)].join("\n")}`;
}
