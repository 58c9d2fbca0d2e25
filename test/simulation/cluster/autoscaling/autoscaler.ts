/**
 * Models the published HorizontalPodAutoscaler algorithm: the ratio to the target with its tolerance, stabilization
 * windows and scaling policies.
 */

export interface Rules {
  readonly minReplicas: number;
  readonly maxReplicas: number;
  /** `averageValue` of the metric's target. */
  readonly perReplica: number;
  readonly behavior: { readonly scaleUp: Scaling; readonly scaleDown: Scaling };
}

export interface Scaling {
  readonly stabilizationWindowSeconds: number;
  readonly policies: readonly {
    readonly type: "Pods" | "Percent";
    readonly value: number;
    readonly periodSeconds: number;
  }[];
}

interface Change {
  readonly atMs: number;
  readonly delta: number;
}

/** The controller's default sync period. */
export const syncMs = 15_000;
const tolerance = 0.1;

export class Autoscaler {
  readonly #rules: Rules;
  readonly #recommendations: { readonly atMs: number; readonly replicas: number }[] = [];
  readonly #changes: Change[] = [];

  constructor(rules: Rules) {
    this.#rules = rules;
  }

  /** Returns the desired replica count. `value` is the metric's total over all replicas. */
  decide(nowMs: number, current: number, value: number): number {
    const { perReplica, minReplicas, maxReplicas } = this.#rules;
    const isWithinTolerance = Math.abs(1 - value / (perReplica * current)) <= tolerance;
    const wanted = this.#stabilize(nowMs, current, isWithinTolerance ? current : Math.ceil(value / perReplica));
    const next = Math.min(maxReplicas, Math.max(minReplicas, this.#applyPolicies(nowMs, current, wanted)));
    if (next !== current) this.#changes.push({ atMs: nowMs, delta: next - current });
    return next;
  }

  /** Scales up to the lowest recommendation in the window, and down to the highest. */
  #stabilize(nowMs: number, current: number, replicas: number): number {
    const { scaleUp, scaleDown } = this.#rules.behavior;
    const within = ({ stabilizationWindowSeconds }: Scaling) =>
      this.#recommendations
        .filter(({ atMs }) => atMs > nowMs - stabilizationWindowSeconds * 1_000)
        .map((entry) => entry.replicas);
    const lowerBound = Math.min(replicas, ...within(scaleUp));
    const upperBound = Math.max(replicas, ...within(scaleDown));
    this.#recommendations.push({ atMs: nowMs, replicas });
    return Math.min(upperBound, Math.max(lowerBound, current));
  }

  #applyPolicies(nowMs: number, current: number, wanted: number): number {
    const { scaleUp, scaleDown } = this.#rules.behavior;
    if (wanted > current) return Math.min(wanted, Math.max(current, ...this.#limits(nowMs, current, scaleUp, 1)));
    return Math.max(wanted, Math.min(current, ...this.#limits(nowMs, current, scaleDown, -1)));
  }

  /** Returns each policy's limit, relative to the replica count at the start of its period. */
  #limits(nowMs: number, current: number, { policies }: Scaling, sign: 1 | -1): number[] {
    return policies.map(({ type, value, periodSeconds }) => {
      const recent = this.#changes.filter(({ atMs }) => atMs > nowMs - periodSeconds * 1_000);
      const before = recent.reduce((replicas, { delta }) => replicas - delta, current);
      if (type === "Pods") return before + sign * value;
      const limit = before * (1 + (sign * value) / 100);
      return sign > 0 ? Math.ceil(limit) : Math.trunc(limit);
    });
  }
}
