import { parseArgs } from "node:util";
import { FREEZE_MS } from "./faults.ts";

export interface Options {
  /** The number of emails to process. */
  readonly mails: number | "all";
  readonly workers: number;
  /** The store URL, or null for a temporary SQLite file. */
  readonly store: string | null;
  readonly kills: number;
  readonly freezes: number;
  /** Disables fencing, to show that the report detects duplicate writes. */
  readonly unfenced: boolean;
  readonly llm: string | null;
  readonly seed: number;
  /** Keeps the job's temporary files. */
  readonly keep: boolean;
  /** Serves the web console during the job. */
  readonly console: boolean;
}

const MAX_WORKERS = 32;
const MAX_FAULTS = 1_000;
const MAX_MAILS = 6_046;
const MAX_SEED = 2 ** 32 - 1;
const STORES = ["sqlite:", "postgres:", "postgresql:", "memory:"];

export const HELP: string = `Triage real emails on a local cluster while workers are killed and frozen, then check that nothing was lost or duplicated.

Usage: npm start -- [options]

  --mails N|all    number of emails to process, of ${MAX_MAILS} in the SpamAssassin corpus (default all)
  --workers N      number of worker processes (default 3)
  --store URL      sqlite:PATH, postgres://USER@HOST:PORT/DB or memory: (default: a temporary SQLite file);
                   memory: is not shared, so the runs of a killed or frozen worker fail and count as lost
  --kills N        number of workers to kill with SIGKILL and replace (default 1)
  --freezes N      number of workers to pause with SIGSTOP for ${FREEZE_MS / 1000} seconds (default 1)
  --unfenced       disable fencing, to see the report detect duplicate writes
  --llm MODEL      draft replies with an OpenAI-compatible model; requires MAIL_TRIAGE_LLM_URL and
                   MAIL_TRIAGE_LLM_KEY, and prints the expected number of calls first
  --seed N         random seed for choosing emails and fault targets (default 1)
  --console        show the job live in the web console; in a terminal, it stays open until you press Enter
  --keep           keep the SQLite store, execution logs and worker logs, and print their location
  -h, --help       print this help

The last line of output is RESULT followed by a JSON object. The exit code is 0 on success, 1 if anything was lost or
duplicated (except with --unfenced), and 2 for an invalid option.
`;

/** An invalid option. The message is one line and names the option. */
export class OptionError extends Error {}

/** @throws OptionError */
export function parseOptions(args: readonly string[]): Options | "help" {
  const values = read(args);
  if (values.help) return "help";
  const workers = parseInteger("--workers", values.workers, 1, MAX_WORKERS);
  const faults = {
    kills: parseInteger("--kills", values.kills, 0, MAX_FAULTS),
    freezes: parseInteger("--freezes", values.freezes, 0, MAX_FAULTS),
  };
  if (workers === 1 && faults.kills + faults.freezes > 0) {
    throw new OptionError("--workers: failover needs at least 2 workers. Add one, or pass --kills 0 --freezes 0");
  }
  return {
    mails: values.mails === "all" ? "all" : parseInteger("--mails", values.mails, 1, MAX_MAILS, " or all"),
    workers,
    store: values.store === undefined ? null : storeUrl(values.store),
    ...faults,
    unfenced: values.unfenced,
    llm: values.llm === undefined ? null : modelName(values.llm),
    seed: parseInteger("--seed", values.seed, 0, MAX_SEED),
    keep: values.keep,
    console: values.console,
  };
}

function read(args: readonly string[]) {
  try {
    return parseArgs({
      args: [...args],
      strict: true,
      allowPositionals: false,
      options: {
        mails: { type: "string", default: "all" },
        workers: { type: "string", default: "3" },
        store: { type: "string" },
        kills: { type: "string", default: "1" },
        freezes: { type: "string", default: "1" },
        unfenced: { type: "boolean", default: false },
        llm: { type: "string" },
        seed: { type: "string", default: "1" },
        console: { type: "boolean", default: false },
        keep: { type: "boolean", default: false },
        help: { type: "boolean", short: "h", default: false },
      },
    }).values;
  } catch (error) {
    // Node's messages span several lines, but the first sentence names the option.
    const [first] = (error instanceof Error ? error.message : String(error)).split(/\.\s|\n/);
    throw new OptionError(`${first} (see --help)`);
  }
}

function parseInteger(name: string, value: string, min: number, max: number, hint = ""): number {
  const number = /^\d{1,10}$/.test(value) ? Number(value) : Number.NaN;
  if (number >= min && number <= max) return number;
  throw new OptionError(`${name}: "${value}" is not a whole number from ${min} to ${max}${hint}`);
}

function storeUrl(value: string): string {
  if (STORES.some((scheme) => value.startsWith(scheme))) return value;
  // The URL is not echoed, because it may contain a password.
  throw new OptionError("--store: must begin with sqlite:, postgres:// or memory:");
}

function modelName(value: string): string {
  if (value.trim() !== "") return value.trim();
  throw new OptionError("--llm: must be a model name");
}
