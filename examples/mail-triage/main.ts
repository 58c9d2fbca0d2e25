// The entry point of `npm start`: triages real emails on a cluster while killing and freezing workers. See README.md.
import { existsSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { AgentmaticError } from "agentmatic";
import { llmSettings } from "./nodes/llm.ts";
import { HELP, type Options, parseOptions } from "./options.ts";
import { describeError, isClean, resultLine, summary, violationLine } from "./summary.ts";
import { triageMails } from "./triage.ts";

const SIGNALS = { SIGINT: 130, SIGTERM: 143, SIGHUP: 129 } as const;

process.exitCode = await main(process.argv.slice(2));

async function main(args: readonly string[]): Promise<number> {
  const options = read(args);
  if (typeof options === "number") return options;
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-mail-triage-"));
  for (const [signal, code] of Object.entries(SIGNALS)) {
    process.once(signal, () => {
      rmSync(folder, { recursive: true, force: true });
      process.exit(code);
    });
  }
  process.once("uncaughtException", (error) => {
    console.error(error);
    process.exit(reportFailure(error, folder));
  });
  try {
    const facts = await triageMails(options, folder);
    const fine = isClean(facts.report) || options.unfenced;
    console.log(summary(facts));
    if (fine && !options.keep) rmSync(folder, { recursive: true, force: true });
    else console.log(`The job's files are in ${folder}`);
    console.log(resultLine(facts));
    if (!fine) console.error(violationLine(facts.report));
    return fine ? 0 : 1;
  } catch (error) {
    return reportFailure(error, folder);
  }
}

/** Prints the cause last, so that the tail of a log has it. Returns the exit code. */
function reportFailure(error: unknown, folder: string): number {
  const hasLogs = existsSync(folder) && readdirSync(folder).some((name) => name.endsWith(".log"));
  if (hasLogs) console.error(`The worker logs are in ${folder}`);
  else rmSync(folder, { recursive: true, force: true });
  console.error(describeError(error));
  return AgentmaticError.is(error, "InvalidArgument") ? 2 : 1;
}

/** Returns the options, or an exit code after `--help` or a usage error. */
function read(args: readonly string[]): Options | number {
  try {
    const options = parseOptions(args);
    if (options === "help") {
      process.stdout.write(HELP);
      return 0;
    }
    if (options.llm !== null) llmSettings(options.llm, process.env);
    return options;
  } catch (error) {
    console.error((error as Error).message);
    return 2;
  }
}
