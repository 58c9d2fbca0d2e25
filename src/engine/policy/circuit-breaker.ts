/**
 * Per-process circuit breakers. A circuit opens after repeated failures and rejects calls. After a cooldown it becomes
 * half-open and allows one probe, which either closes it or reopens it for longer.
 */
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../errors.ts";
import type { Clock, Logger, Ports } from "../../ports.ts";
import { discardIfPromise } from "../../util/discard-if-promise.ts";
import { codeOf, isTransientError, unwrapNodeError } from "./error-classification.ts";

/** Configures a circuit breaker, which rejects calls to a service that keeps failing. */
export interface BreakerPolicy {
  /** Identifies the breaker. Nodes that use the same name share it and must use the same settings. */
  readonly service: string;
  /** The number of failures that opens the circuit, either consecutive or within `windowMs`. Default 5. */
  readonly failures?: number;
  /** Counts failures in a sliding window of this many milliseconds, instead of counting consecutive failures. */
  readonly windowMs?: number;
  /** The cooldown before a probe, in milliseconds. It doubles after each failed probe. Default 30,000. */
  readonly resetMs?: number;
  /** The maximum cooldown in milliseconds. Defaults to ten times `resetMs`, up to one day. */
  readonly maxResetMs?: number;
  /** Decides which errors count as failures. By default, transient errors count. */
  readonly failOn?: (error: unknown) => boolean;
}

/** Whether a circuit breaker allows, rejects or probes calls. */
export type BreakerState = "closed" | "open" | "half-open";

/** A snapshot of one circuit breaker. */
export interface BreakerStatus {
  readonly service: string;
  readonly state: BreakerState;
  /** The failure count as of the latest call. */
  readonly failures: number;
}

export interface BreakerOptions {
  readonly ports: Pick<Ports, "clock"> & { readonly logger?: Logger };
  /** Identifies errors that are unrelated to the service's health, such as interrupts and cancellation. */
  readonly neutral?: (thrown: unknown) => boolean;
}

type BreakerSettings = Required<Omit<BreakerPolicy, "failOn" | "windowMs">> & { readonly windowMs: number | undefined };

interface Circuit {
  readonly settings: BreakerSettings;
  state: BreakerState;
  /** Increases on every state change, so that the outcomes of calls started in an earlier state are ignored. */
  phase: number;
  /** Monotonic times of the failures that count. */
  failures: number[];
  /** The current cooldown. */
  resetMs: number;
  /** When open, the end of the cooldown. When half-open, the time at which the current probe expires. */
  untilMs: number;
  probe: number;
}

/** Identifies the phase and probe in which a call was admitted. */
interface Permit {
  readonly phase: number;
  readonly probe: number;
}

type Outcome = "succeeded" | "failed" | "neutral";

const names: OptionNames<BreakerPolicy> = {
  service: true,
  failures: true,
  windowMs: true,
  resetMs: true,
  maxResetMs: true,
  failOn: true,
};
export const maxServices = 10_000;
const maxFailures = 1_000;
const dayMs = 86_400_000;

export function checkBreaker(field: string, policy: unknown): asserts policy is BreakerPolicy {
  if (typeof policy !== "object" || policy === null)
    throw invalid(field, 'must be a circuit breaker policy, such as { service: "payments" }');
  checkNames(`${field}.`, policy, names);
  const { service, failures, failOn, ...times } = policy as BreakerPolicy;
  if (typeof service !== "string" || service === "") throw invalid(`${field}.service`, "must name the service");
  if (failures !== undefined && !(Number.isInteger(failures) && failures >= 1 && failures <= maxFailures)) {
    throw invalid(`${field}.failures`, `must be a whole number from 1 to ${maxFailures}`);
  }
  for (const key of ["windowMs", "resetMs", "maxResetMs"] as const) {
    const value: unknown = times[key];
    if (value !== undefined && !(typeof value === "number" && value > 0 && value <= dayMs)) {
      throw invalid(`${field}.${key}`, `must be a positive number of milliseconds, at most ${dayMs}`);
    }
  }
  const { resetMs, maxResetMs } = resolveSettings(policy as BreakerPolicy);
  if (maxResetMs < resetMs) throw invalid(`${field}.maxResetMs`, `must not be below resetMs, which is ${resetMs}`);
  if (failOn !== undefined && typeof failOn !== "function") throw invalid(`${field}.failOn`, "must be a function");
}

/** A registry of circuit breakers, one per service name. */
export class Breakers {
  readonly #circuits: Map<string, Circuit> = new Map();
  readonly #listeners: Set<(status: BreakerStatus) => void> = new Set();

  /**
   * Runs `work` through the service's circuit breaker.
   *
   * @throws `CircuitOpen`, with `retryAfterMs`, if the circuit rejects the call.
   * @throws `FailedPrecondition` if the service already has a breaker with different settings.
   * @throws `ResourceExhausted` if a new service would exceed the limit of 10,000.
   */
  async run<T>(policy: BreakerPolicy, work: () => Promise<T>, options: BreakerOptions): Promise<T> {
    const circuit = this.#circuit(policy);
    const permit = this.#enter(circuit, options);
    try {
      const result = await work();
      this.#settle(circuit, permit, "succeeded", options);
      return result;
    } catch (thrown) {
      this.#settle(circuit, permit, classifyFailure(thrown, policy, options), options);
      throw thrown;
    }
  }

  /** Returns the current status of every breaker. */
  states(): readonly BreakerStatus[] {
    return [...this.#circuits.values()].map(statusOf);
  }

  /** Subscribes to state changes and returns a function that unsubscribes. */
  onChange(listener: (status: BreakerStatus) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  #circuit(policy: BreakerPolicy): Circuit {
    const settings = resolveSettings(policy);
    const known = this.#circuits.get(policy.service);
    if (known) {
      checkSame(known.settings, settings);
      return known;
    }
    if (this.#circuits.size >= maxServices) {
      throw new AgentmaticError(
        "ResourceExhausted",
        `circuitBreaker: reached the limit of ${maxServices} services in this process`,
      );
    }
    const { resetMs } = settings;
    const circuit: Circuit = { settings, state: "closed", phase: 0, failures: [], resetMs, untilMs: 0, probe: 0 };
    this.#circuits.set(policy.service, circuit);
    return circuit;
  }

  #enter(circuit: Circuit, options: BreakerOptions): Permit {
    if (circuit.state === "closed") return { phase: circuit.phase, probe: 0 };
    const nowMs = options.ports.clock.monotonicMs();
    if (nowMs < circuit.untilMs) throw circuitOpenError(circuit, nowMs);
    circuit.probe++;
    // Let the probe expire, so that a hanging probe cannot block calls forever.
    circuit.untilMs = nowMs + circuit.settings.resetMs;
    if (circuit.state === "open") this.#change(circuit, "half-open", options);
    return { phase: circuit.phase, probe: circuit.probe };
  }

  #settle(circuit: Circuit, permit: Permit, outcome: Outcome, options: BreakerOptions): void {
    if (permit.phase !== circuit.phase) return;
    const nowMs = options.ports.clock.monotonicMs();
    if (circuit.state === "closed") this.#count(circuit, outcome, nowMs, options);
    else if (outcome === "succeeded") this.#close(circuit, options);
    else if (outcome === "failed") this.#reopen(circuit, nowMs, options);
    else if (permit.probe === circuit.probe) circuit.untilMs = nowMs;
  }

  #count(circuit: Circuit, outcome: Outcome, nowMs: number, options: BreakerOptions): void {
    const { failures, windowMs } = circuit.settings;
    if (outcome === "succeeded" && windowMs === undefined) circuit.failures.length = 0;
    if (outcome !== "failed") return;
    circuit.failures.push(nowMs);
    if (windowMs !== undefined) circuit.failures = circuit.failures.filter((atMs) => nowMs - atMs < windowMs);
    if (circuit.failures.length < failures) return;
    circuit.untilMs = nowMs + circuit.resetMs;
    this.#change(circuit, "open", options);
  }

  #close(circuit: Circuit, options: BreakerOptions): void {
    circuit.failures = [];
    circuit.resetMs = circuit.settings.resetMs;
    this.#change(circuit, "closed", options);
  }

  #reopen(circuit: Circuit, nowMs: number, options: BreakerOptions): void {
    circuit.resetMs = Math.min(circuit.resetMs * 2, circuit.settings.maxResetMs);
    circuit.untilMs = nowMs + circuit.resetMs;
    this.#change(circuit, "open", options);
  }

  #change(circuit: Circuit, state: BreakerState, { ports }: BreakerOptions): void {
    circuit.state = state;
    circuit.phase++;
    for (const listener of this.#listeners) {
      try {
        discardIfPromise(listener(statusOf(circuit)));
      } catch {
        ports.logger?.log("error", "A circuit breaker onChange listener threw an error", {
          service: circuit.settings.service,
        });
      }
    }
  }
}

/** The circuit breakers shared by all graphs in this process, except those that use a virtual test clock. */
export const defaultBreakers: Breakers = new Breakers();

/**
 * Returns the breakers for a clock. Timestamps are not comparable across clocks, so a virtual clock has its own
 * registry. Any other clock is treated as the system clock, because listeners and metrics observe `defaultBreakers`.
 */
export function breakersOf(clock: Clock): Breakers {
  return "breakers" in clock && clock.breakers instanceof Breakers ? clock.breakers : defaultBreakers;
}

function resolveSettings(policy: BreakerPolicy): BreakerSettings {
  const { service, failures = 5, windowMs, resetMs = 30_000 } = policy;
  const { maxResetMs = Math.min(resetMs * 10, dayMs) } = policy;
  return { service, failures, windowMs, resetMs, maxResetMs };
}

function checkSame(known: BreakerSettings, given: BreakerSettings): void {
  const keys = ["failures", "windowMs", "resetMs", "maxResetMs"] as const;
  if (keys.every((key) => known[key] === given[key])) return;
  const texts = [known, given].map((settings) => keys.map((key) => `${key} ${settings[key] ?? "none"}`).join(", "));
  const { service } = known;
  const text = `circuitBreaker: service "${service}" has two definitions: (${texts[0]}) and (${texts[1]}); use the same settings everywhere, or another service name`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { service } });
}

function circuitOpenError({ settings, state, failures, untilMs }: Circuit, nowMs: number): AgentmaticError {
  const { service, windowMs } = settings;
  const how = windowMs === undefined ? "in a row" : `within ${windowMs} ms`;
  const why =
    state === "open"
      ? `failed ${failures.length === 1 ? "once" : `${failures.length} times ${how}`}`
      : "is being probed by another call";
  const retryAfterMs = Math.ceil(untilMs - nowMs);
  return new AgentmaticError("CircuitOpen", `Circuit breaker rejected the call: service "${service}" ${why}`, {
    retryAfterMs,
    details: { service, state },
  });
}

function statusOf({ settings, state, failures }: Circuit): BreakerStatus {
  return { service: settings.service, state, failures: failures.length };
}

function classifyFailure(thrown: unknown, { failOn }: BreakerPolicy, { neutral, ports }: BreakerOptions): Outcome {
  if (neutral?.(thrown)) return "neutral";
  const cause = unwrapNodeError(thrown);
  try {
    if (!failOn) return isTransientError(cause) && !unrelatedCodes.has(codeOf(cause)) ? "failed" : "neutral";
    const answer: unknown = failOn(cause);
    if (discardIfPromise(answer)) throw new TypeError("failOn must be synchronous, but returned a promise");
    return answer === true ? "failed" : "neutral";
  } catch {
    // A faulty `failOn` must not mask the original error or keep a failing service in use.
    ports.logger?.log("error", "Circuit breaker failOn() threw or returned a promise; counting the call as a failure");
    return "failed";
  }
}

/** Retryable error codes that do not indicate a problem with this service. */
const unrelatedCodes: ReadonlySet<unknown> = new Set(["CircuitOpen", "DeadlineExceeded", "ThreadBusy", "Conflict"]);
