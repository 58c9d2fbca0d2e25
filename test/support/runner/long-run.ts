/** The settings of `npm run test:long`, which scripts/test.ts passes to vitest and to the test processes. */

export interface LongRun {
  /** Decides the order of the files, and which cases and seeds each file runs. */
  readonly seed: number;
  /** The fraction of its cases that each file runs, from 0 to 1. */
  readonly share: number;
  /** The time budget. Without one, the run ends when all files have finished. */
  readonly minutes: number | undefined;
}

const defaultMinutes = 30;
/** Every case of every file takes about this long, if no two files run at the same time. */
const wholeSuiteMinutes = 1_500;

/** Undefined outside `npm run test:long`. */
export const longRun: LongRun | undefined = JSON.parse(process.env.AGENTMATIC_TEST_LONG_RUN || "null") ?? undefined;

/**
 * Reads `--minutes=N`, `--seed=N` and `--shard=I/N`. A run that names its files has no default budget.
 *
 * @throws If the budget or the seed is not a valid number.
 */
export function planLongRun(args: readonly string[], isFiltered: boolean): LongRun {
  const read = (name: string) => args.find((arg) => arg.split("=")[0] === `--${name}`)?.slice(name.length + 3);
  const [minutesText, seedText] = [read("minutes"), read("seed")];
  const minutes = minutesText === undefined ? (isFiltered ? undefined : defaultMinutes) : Number(minutesText);
  if (minutes !== undefined && !(minutes > 0 && minutes <= 10_000))
    throw new Error(`--minutes must be above 0 and at most 10000, as in --minutes=30, got "${minutesText}"`);
  if (seedText !== undefined && !/^\d{1,10}$/.test(seedText))
    throw new Error(`--seed must be an integer, as in --seed=1234, got "${seedText}"`);
  const seed = seedText === undefined ? Math.floor(Math.random() * 2 ** 30) : Number(seedText);
  const shards = Number(read("shard")?.split("/")[1] ?? 1);
  return { seed, minutes, share: Math.min(1, ((minutes ?? wholeSuiteMinutes) * shards) / wholeSuiteMinutes) };
}
