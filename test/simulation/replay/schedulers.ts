/** The usual ways to run jobs with limited concurrency. Each returns the results in the order of the jobs. */
export type Job = () => unknown;
type Join = (results: readonly unknown[]) => Promise<unknown[]>;
type Scheduler = (jobs: readonly Job[], slots: number, join: Join) => Promise<unknown[]>;

export function createSemaphore(slots: number) {
  const queue: (() => void)[] = [];
  let active = 0;
  return async (job: Job) => {
    if (active++ >= slots) await new Promise<void>((start) => queue.push(start));
    try {
      return await job();
    } finally {
      active--;
      queue.shift()?.();
    }
  };
}

/** Unlike a semaphore, it hides from a stack trace who awaits the job. */
export function createCallbackQueue(slots: number) {
  const queue: (() => void)[] = [];
  let active = 0;
  const release = () => {
    active--;
    queue.shift()?.();
  };
  return (job: Job) =>
    new Promise((resolve) => {
      const start = () => {
        const result = Promise.resolve(job());
        resolve(result);
        result.then(release, release);
      };
      if (active++ < slots) start();
      else queue.push(start);
    });
}

export async function runInPool(jobs: readonly Job[], slots: number): Promise<unknown[]> {
  const queue = jobs.entries();
  const results: unknown[] = [];
  const work = async () => {
    for (const [index, job] of queue) results[index] = await job();
  };
  await (slots === 1 ? work() : Promise.all(Array.from({ length: slots }, work)));
  return results;
}

export const joins: Record<string, Join> = {
  all: (results) => Promise.all(results),
  settled: async (results) => {
    await Promise.allSettled(results);
    return await Promise.all(results);
  },
};

export const schedulers: Record<string, Scheduler> = {
  unlimited: (jobs, _slots, join) => join(jobs.map((job) => job())),
  semaphore: (jobs, slots, join) => join(jobs.map(createSemaphore(slots))),
  callbacks: (jobs, slots, join) => join(jobs.map(createCallbackQueue(slots))),
  pool: runInPool,
  chains: (jobs, slots, join) => {
    const results: Promise<unknown>[] = [];
    for (const [index, job] of jobs.entries()) results.push(Promise.resolve(results[index - slots]).then(job, job));
    return join(results);
  },
  batches: async (jobs, slots) => {
    const results = [];
    for (let start = 0; start < jobs.length; start += slots)
      results.push(...(await Promise.all(jobs.slice(start, start + slots).map((job) => job()))));
    return results;
  },
  window: async (jobs, slots) => {
    const results = [];
    const running = new Set<Promise<unknown>>();
    for (const job of jobs) {
      const result = Promise.resolve(job()).finally(() => running.delete(result));
      results.push(result);
      if (running.add(result).size >= slots) await Promise.race(running);
    }
    return await Promise.all(results);
  },
};
