import { longRun } from "./runner/long-run.ts";

/** True under `npm run test:long`, which runs more of each matrix and many more random cases. */
export const isLong: boolean = process.env.AGENTMATIC_TEST_LONG === "1";

const share = longRun?.share ?? 1;

/** Reads AGENTMATIC_TEST_SEED. Throws if it is set but is not an integer. */
export function givenSeed(): number | undefined {
  const text = process.env.AGENTMATIC_TEST_SEED;
  if (!text) return undefined;
  const seed = Number(text);
  if (!Number.isInteger(seed)) throw new Error(`AGENTMATIC_TEST_SEED must be an integer, got ${text}`);
  return seed;
}

/** Only long runs explore new seeds, so that the other tiers give the same result for the same commit. */
export function chooseSeed(): number {
  return givenSeed() ?? (isLong ? (longRun?.seed ?? Math.floor(Math.random() * 2 ** 30)) : 1);
}

/** Reads AGENTMATIC_TEST_PATH, fast-check's path to one counterexample of a seed. */
export function givenPath(): string | undefined {
  return process.env.AGENTMATIC_TEST_PATH || undefined;
}

/**
 * Picks `count` evenly spaced cases, the same ones in every run. Pass a different `offset` for each row of a matrix, so
 * that the rows cover different cases. A long run picks its share of them at random, and a replay of a seed runs them all.
 */
export function sampled<Case>(cases: readonly Case[], count: number = 1, offset: number = 0): readonly Case[] {
  if (givenSeed() !== undefined) return cases;
  if (isLong) return pickAtRandom(cases, Math.max(count, Math.ceil(cases.length * share)), offset);
  return cases.filter((_, index) => ((index + offset) * count) % cases.length < count);
}

/** Returns the size of a test: `usual`, or in a long run its share of `long`, if that is more. */
export function scaled(usual: number, long: number): number {
  return isLong ? Math.max(usual, Math.round(long * share)) : usual;
}

/** Returns the seeds from 1 to `usual`, a long run's share of those up to `long`, or the seed that is being replayed. */
export function pickSeeds(usual: number, long: number): readonly number[] {
  const replayed = givenSeed();
  if (replayed !== undefined) return [replayed];
  const seeds = Array.from({ length: isLong ? long : usual }, (_, index) => index + 1);
  return isLong ? pickAtRandom(seeds, scaled(usual, long), 0) : seeds;
}

/** Numbers in [0, 1) that depend on the seed alone (splitmix32). */
export function generator(seed: number): () => number {
  let state = seed | 0;
  return () => {
    state = (state + 0x9e3779b9) | 0;
    let mixed = Math.imul(state ^ (state >>> 16), 0x21f0aaad);
    mixed = Math.imul(mixed ^ (mixed >>> 15), 0x735a2d97);
    return ((mixed ^ (mixed >>> 15)) >>> 0) / 2 ** 32;
  };
}

/**
 * Runs a randomized test with the seed of `chooseSeed`. On failure, adds the replay command to the error.
 */
export async function replayable(body: (random: () => number, seed: number) => unknown): Promise<void> {
  const seed = chooseSeed();
  try {
    await body(generator(seed), seed);
  } catch (error) {
    const hint = `\nreplay with: AGENTMATIC_TEST_SEED=${seed} npx vitest run <test file>`;
    if (!(error instanceof Error)) throw new Error(`${String(error)}${hint}`);
    // Reporters print the stack, which still contains the original message.
    if (error.stack) error.stack = error.stack.replace(error.message, (message) => `${message}${hint}`);
    error.message += hint;
    throw error;
  }
}

/** Keeps the order of the cases, and gives each the same chance (Knuth's selection sampling). */
function pickAtRandom<Case>(cases: readonly Case[], count: number, offset: number): Case[] {
  const random = generator(chooseSeed() + 1_000 * offset + cases.length);
  const picked: Case[] = [];
  for (const [index, each] of cases.entries())
    if (random() * (cases.length - index) < count - picked.length) picked.push(each);
  return picked;
}
