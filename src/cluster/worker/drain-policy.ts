/** Decides whether a draining worker hands a run off at the next superstep, or keeps executing it. */
import type { Clock } from "../../ports.ts";
import { allowsRegion } from "../../run/residency/rule.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import type { Replacement } from "../../run/worker-protocol-types.ts";

/** The share of the drain time in which new supersteps start. The rest lets the last one commit. */
const finishingShare = 0.8;

export class DrainPolicy {
  readonly #clock: Clock;
  /** The latest report of each connected coordinator. */
  readonly #reports: Map<object, readonly Replacement[]> = new Map();
  /** Outlives the last connection, because a deploy often restarts coordinators and workers together. */
  #replacements: readonly Replacement[] | undefined;
  #finishUntilMs = Number.NEGATIVE_INFINITY;
  #endMs: number | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  report(session: object, replacements: readonly Replacement[]): void {
    this.#reports.set(session, replacements);
    this.#merge();
  }

  forget(session: object): void {
    if (this.#reports.delete(session) && this.#reports.size > 0) this.#merge();
  }

  start(graceMs: number): void {
    this.#finishUntilMs = this.#clock.monotonicMs() + graceMs * finishingShare;
    this.#endMs = this.#clock.monotonicMs() + graceMs;
  }

  /** Undefined until the drain has started. */
  get leftMs(): number | undefined {
    return this.#endMs === undefined ? undefined : this.#endMs - this.#clock.monotonicMs();
  }

  /** False while there is time left and coordinators know of no other worker that could continue the run. */
  shouldHandOff(graphName: string, rule: ResidencyRule | undefined): boolean {
    if (!this.#replacements || this.#clock.monotonicMs() >= this.#finishUntilMs) return true;
    return this.#replacements.some(({ graph, region }) => graph === graphName && (!rule || allowsRegion(rule, region)));
  }

  #merge(): void {
    this.#replacements = [...this.#reports.values()].flat();
  }
}
