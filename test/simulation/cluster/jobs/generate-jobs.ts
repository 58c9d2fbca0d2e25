/** Generates the submissions of a job simulation, and what their callers do with them. */
import type { Simulator } from "../simulated-cluster.ts";

export const submittedKinds = ["plain", "limited", "throttled", "ordered", "replacing", "debounced"] as const;
export type Kind = (typeof submittedKinds)[number] | "child" | "independent";

/** `hang` waits for a signal that never comes, so only a cancellation or an erasure ends it. */
export type Step = "work" | "sleep" | "retry" | "signal" | "question" | "child" | "submit" | "fail" | "hang";

/** A workflow's input. */
export interface Job {
  readonly id: string;
  readonly kind: Kind;
  readonly key: string;
  readonly steps: readonly Step[];
  /** How long each task and sleep takes. */
  readonly stepMs: number;
}

export interface Submission {
  readonly job: Job;
  readonly atMs: number;
  readonly delayMs: number | undefined;
  readonly cancelAfterMs: number | undefined;
  readonly isErased: boolean;
}

const commonSteps: readonly Step[] = ["work", "sleep", "retry", "signal", "question", "child", "submit"];
/** Submissions arrive in bursts, which fill the queue and give a debounce something to replace. */
const burstsAtMs = [0, 6_000, 14_000, 22_000];

export function generateSubmissions(sim: Simulator, count: number): Submission[] {
  return Array.from({ length: count }, (_, index) => {
    const burstMs = sim.pick(burstsAtMs);
    const isErased = burstMs === 0 && sim.chance(0.3);
    const isCancelled = !isErased && sim.chance(0.4);
    // A run that is submitted while its user is being erased may survive, so these jobs submit none.
    const choices = commonSteps.filter((step) => !isErased || step !== "submit");
    const steps = Array.from({ length: sim.pick([1, 2, 3]) }, () => sim.pick(choices));
    if ((isErased || isCancelled) && sim.chance(0.5)) steps.push("hang");
    else if (sim.chance(0.1)) steps.push("fail");
    // All runs of a key have one user.
    const key = isErased ? "erased" : sim.pick(["a", "a", "b"]);
    return {
      job: { id: `job-${index}`, kind: sim.pick(submittedKinds), key, steps, stepMs: sim.pick([20, 200, 1_200]) },
      atMs: burstMs + sim.between(0, 1_500),
      delayMs: sim.chance(0.2) ? sim.pick([500, 4_000]) : undefined,
      cancelAfterMs: isCancelled ? sim.between(0, sim.pick([500, 4_000, 20_000])) : undefined,
      isErased,
    };
  });
}

/** The job that a `child` or `submit` step starts. */
export function nestedJob({ id, key, steps, stepMs }: Job, index: number): Job {
  const kind = steps[index] === "child" ? "child" : "independent";
  return { id: `${id}.${index}`, kind, key, steps: [index % 2 ? "retry" : "sleep"], stepMs };
}
