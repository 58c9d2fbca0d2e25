// Interleaved rounds: A B C, A B C, … in one process, so that whatever else the machine does falls on all of them alike.

/** One way to do a workload. `sample` does it some number of times and says what that cost: one time of it, if a number. */
export interface Contender<Sample = number> {
  readonly name: string;
  readonly sample: () => Promise<Sample>;
  /** Samples at most, where one takes long; before them one less that does not count. */
  readonly samplesMax?: number;
  /** Before the first round. */
  readonly warmUp?: () => Promise<void>;
}

export interface Figure {
  readonly name: string;
  readonly median: number;
  readonly min: number;
  readonly max: number;
  readonly samples: number;
}

export interface Budget {
  readonly rounds: number;
  /** Rounds before the first that counts. */
  readonly warmups: number;
}

export async function measure(contenders: readonly Contender[], budget: Budget): Promise<Figure[]> {
  const samples = await interleaved(contenders, budget);
  return contenders.map(({ name }, index) => figureOf(name, samples[index]!));
}

/** The samples that count, of each contender. */
export async function interleaved<Sample>(
  contenders: readonly Contender<Sample>[],
  { rounds, warmups }: Budget,
): Promise<Sample[][]> {
  const samples = contenders.map((): Sample[] => []);
  for (const { warmUp } of contenders) await warmUp?.();
  for (let round = -warmups; round < rounds; round++) {
    for (const [index, { sample, samplesMax = Number.POSITIVE_INFINITY }] of contenders.entries()) {
      if (round >= samplesMax || (round < 0 && -round >= samplesMax)) continue;
      await settled();
      const value = await sample();
      if (round >= 0) samples[index]!.push(value);
    }
  }
  return samples;
}

/**
 * What one contender leaves behind is not for the next one to clear up: timers that are due run, and garbage goes, before
 * the clock starts. Garbage of a sample's own is collected within it, as ever.
 */
async function settled(): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, 1));
}

export function figureOf(name: string, samples: readonly number[]): Figure {
  const sorted = [...samples].sort((a, b) => a - b);
  const middle = sorted.length >> 1;
  const median = sorted.length % 2 === 1 ? sorted[middle]! : (sorted[middle - 1]! + sorted[middle]!) / 2;
  return { name, median, min: sorted[0]!, max: sorted.at(-1)!, samples: sorted.length };
}

/**
 * The two samples between which the true median lies with a confidence of 95 % at least, however samples are distributed, if they
 * are independent (by the sign test: Conover, Practical Nonparametric Statistics, 3.2). Undefined for fewer than six.
 */
export function medianInterval(samples: readonly number[]): readonly [number, number] | undefined {
  const sorted = [...samples].sort((a, b) => a - b);
  const count = sorted.length;
  let outer = 0;
  // The chances that exactly, and that at most, `outer` of them are below the median; the first as its logarithm, as it may be tiny.
  for (let exactly = -count, atMost = 2 ** exactly; atMost <= 0.025; atMost += 2 ** exactly) {
    exactly += Math.log2((count - outer) / (outer + 1));
    outer++;
  }
  return outer === 0 ? undefined : [sorted[outer - 1]!, sorted[count - outer]!];
}

/** Milliseconds that `work` takes. */
export async function timed(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await work();
  return performance.now() - startMs;
}

/** Milliseconds of one time of `work`, which is done again and again for `forMs`. */
export async function repeated(work: (time: number) => Promise<unknown>, forMs: number): Promise<number> {
  const startMs = performance.now();
  for (let time = 1; ; time++) {
    await work(time);
    const tookMs = performance.now() - startMs;
    if (tookMs >= forMs) return tookMs / time;
  }
}
