/** Generates the submissions of a job simulation, and what their callers do with them. */
import type { Simulator } from "../simulated-cluster.ts";

const submittedKinds = [
  "plain",
  "limited",
  "throttled",
  "ordered",
  "replacing",
  "debounced",
  "assess",
  "review",
  "tree",
  "rejecting",
  "joining",
] as const;
export type Kind = (typeof submittedKinds)[number] | "child" | "independent";
export const keyedKinds: readonly Kind[] = ["ordered", "replacing", "debounced", "rejecting", "joining", "independent"];

/** Only a cancellation or an erasure ends a run after `hang` or `halt`. `round` continues with the other concurrency key. */
export type Step =
  | "work"
  | "sleep"
  | "retry"
  | "signal"
  | "question"
  | "child"
  | "submit"
  | "round"
  | "fail"
  | "hang"
  | "halt";

/** A workflow's input. */
export interface Job {
  readonly id: string;
  readonly kind: Kind;
  readonly key: string;
  readonly steps: readonly Step[];
  /** How long each task and sleep takes. */
  readonly stepMs: number;
  readonly isSecondRound?: true;
}

export interface Submission {
  readonly job: Job;
  readonly atMs: number;
  readonly delayMs: number | undefined;
  readonly cancelAfterMs: number | undefined;
  readonly user: string | undefined;
  /** Whether the job runs on a thread that its caller names. */
  readonly hasThread: boolean;
  /** Whether an operator retries the job once it has failed. */
  readonly isRetried: boolean;
}

export const erasedUser = "mia";
const commonSteps: readonly Step[] = ["work", "sleep", "retry", "signal", "question", "child", "submit"];
/** Submissions arrive in bursts, which fill the queue and give a debounce something to replace. */
const burstsAtMs = [0, 6_000, 14_000, 22_000];

export function generateSubmissions(sim: Simulator, count: number): Submission[] {
  // A few kinds per seed make longer lines than all of them would.
  const kinds = Array.from({ length: 5 }, () => sim.pick<Kind>(submittedKinds));
  return Array.from({ length: count }, (_, index) => {
    const [burstMs, kind] = [sim.pick(burstsAtMs), sim.pick(kinds)];
    const isKeyed = keyedKinds.includes(kind);
    const isErased = burstMs === 0 && kind !== "joining" && sim.chance(0.3);
    const isCancelled = !isErased && sim.chance(0.3);
    // A run that is submitted while its user is being erased may survive, so these jobs submit none.
    const choices =
      kind === "tree" ? (["child", "sleep"] as const) : commonSteps.filter((step) => !isErased || step !== "submit");
    const steps: Step[] = Array.from({ length: sim.pick([1, 2, 3]) }, () => sim.pick(choices));
    if ((isErased || isCancelled) && sim.chance(0.5)) steps.push(isKeyed && sim.chance(0.4) ? "halt" : "hang");
    else if (kind === "limited" && sim.chance(0.4)) steps.push("round");
    else if (sim.chance(0.2)) steps.push("fail");
    const key = sim.pick(["a", "a", "b"]);
    const isReplaceable = kind === "replacing" || kind === "debounced";
    return {
      job: { id: `job-${index}`, kind, key, steps, stepMs: sim.pick([20, 200, 1_200]) },
      atMs: burstMs + sim.between(0, 1_500),
      delayMs: sim.chance(0.2) ? sim.pick([500, 4_000]) : undefined,
      cancelAfterMs: isCancelled ? sim.between(0, sim.pick([500, 4_000, 20_000])) : undefined,
      user: isErased ? erasedUser : kind === "joining" ? undefined : sim.pick([undefined, "ada", "bob"]),
      hasThread: !isKeyed && sim.chance(0.2),
      isRetried: steps.includes("fail") && !isErased && !isCancelled && !isReplaceable,
    };
  });
}

/** The jobs that a `child` or `submit` step starts in parallel. The children of a tree have their parent's limit. */
export function nestedJobs({ id, kind, key, steps, stepMs }: Job, index: number): Job[] {
  const isTree = kind === "tree";
  const nestedKind = isTree ? "tree" : steps[index] === "child" ? "child" : "independent";
  const step = isTree && !id.includes(".") && index === 0 ? "child" : index % 2 ? "retry" : "sleep";
  const names = index === 0 ? ["a", "b"] : ["a"];
  return names.map((name) => ({ id: `${id}.${index}${name}`, kind: nestedKind, key, steps: [step], stepMs }));
}
