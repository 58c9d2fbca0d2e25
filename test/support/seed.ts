/** True under `npm run test:long`, which runs whole matrices and many more random cases. */
export const isLong: boolean = process.env.AGENTMATIC_TEST_LONG === "1";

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
  return givenSeed() ?? (isLong ? Math.floor(Math.random() * 2 ** 30) : 1);
}

/** Reads AGENTMATIC_TEST_PATH, fast-check's path to one counterexample of a seed. */
export function givenPath(): string | undefined {
  return process.env.AGENTMATIC_TEST_PATH || undefined;
}

/**
 * Picks `count` evenly spaced cases, the same ones in every run. Pass a different `offset` for each row of a matrix, so
 * that the rows cover different cases. Returns all cases in a long run and when a seed is being replayed.
 */
export function sampled<Case>(cases: readonly Case[], count: number = 1, offset: number = 0): readonly Case[] {
  if (isLong || givenSeed() !== undefined) return cases;
  return cases.filter((_, index) => ((index + offset) * count) % cases.length < count);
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
