/**
 * Checks that residency rules allow this process to read a run's events and result. Other runs are left to coordinators
 * in their regions.
 */

import { AgentmaticError } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { transientCodes } from "../../../run/errors/transient-store-errors.ts";
import type { AuditWriter } from "../../../run/residency/audit/audit-writer.ts";
import { checkEachEvent } from "../../../run/residency/check-each-event.ts";
import type { ResidencyEnforcer } from "../../../run/residency/residency-enforcer.ts";
import { allowsRegion } from "../../../run/residency/rule.ts";
import { currentGraph, logNames, type ResidencyRule, type RunRecord, type RunSpec } from "../../../run/run-record.ts";
import type { RunSummary, SpecSummary } from "../../../run/run-summary.ts";
import type { RunHandle } from "../../../run/runner-interface.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../../util/backoff.ts";
import type { TrackedRun } from "../tracking/tracked-run.ts";
import type { Fleet } from "../workers/fleet.ts";

export interface ResidencyReadGuardOptions {
  readonly enforcer: ResidencyEnforcer;
  readonly fleet: Fleet;
  readonly ports: Ports;
  readonly auditWriter: AuditWriter;
}

/** Excluded runs are remembered because every recovery sweep finds them again. */
const maxExcludedRuns = 1_000;

/** Events wait about a minute for a store that cannot return their thread's rule. */
const maxRuleRetries = 40;
const ruleBackoff: BackoffPolicy = { initialMs: 50, maxMs: 2_000 };

export class ResidencyReadGuard {
  readonly #options: ResidencyReadGuardOptions;
  readonly #excludedRuns: Set<string> = new Set();

  constructor(options: ResidencyReadGuardOptions) {
    this.#options = options;
  }

  /** Whether the run's residency rule excludes this process. Adopting a run means receiving its events and result. */
  isExcluded(record: RunRecord): boolean {
    if (this.#excludedRuns.has(record.spec.runId)) return true;
    // A coordinator beside an excluded store adopts the run in order to fail it. The input is in its region already.
    if (this.#findExcludedStoreRegion(record) === this.#options.enforcer.region) return false;
    const violation = this.runViolation(record);
    if (violation) this.reportExcluded(record, violation);
    return violation !== undefined;
  }

  /** Logs and audits the exclusion, and remembers the run so that later sweeps do not repeat that. */
  reportExcluded(record: RunSummary, violation: AgentmaticError): void {
    const { auditWriter, ports } = this.#options;
    if (this.#excludedRuns.size >= maxExcludedRuns) this.#excludedRuns.clear();
    this.#excludedRuns.add(record.spec.runId);
    ports.logger.log(
      "warn",
      "Run is outside this coordinator's region; it waits for a coordinator in its allowed regions",
      logNames(record.spec),
    );
    void auditWriter.recordRejection(record, violation, {});
  }

  /** Returns the violation if the residency rule of the run or of its graph excludes this process. */
  runViolation({ spec, state }: RunSummary): AgentmaticError | undefined {
    const { enforcer, fleet } = this.#options;
    try {
      for (const rule of [spec.residency, ...fleet.graphResidencyRules(currentGraph({ spec, state }), spec.threadId)])
        enforcer.checkReader(enforcer.read(rule));
      return undefined;
    } catch (thrown) {
      return violationOrThrow(thrown);
    }
  }

  /** Returns the error for new work whose graph has turned out to exclude the store that accepted its input. */
  storeViolation(run: RunSummary): AgentmaticError | undefined {
    const region = this.#findExcludedStoreRegion(run);
    if (region === undefined) return undefined;
    const text = `residency: "${run.spec.graph.name}" excludes the store in ${region}, which accepted this run before that rule was known and still holds its input. Remove it with deleteThread, and run "agentmatic graphs register" before submitting.`;
    const details = { filter: "residency", gate: "claim", reason: "input-stored" };
    return new AgentmaticError("ResidencyViolation", text, { details });
  }

  #findExcludedStoreRegion({ spec, state }: RunSummary): string | undefined {
    if (spec.kind !== "input" || state.base !== undefined) return undefined;
    const { enforcer, fleet } = this.#options;
    // A store without a region can still be given one.
    const allows = (rule: ResidencyRule, region: string) => region === "" || allowsRegion(enforcer.read(rule)!, region);
    return fleet.findExcludedStoreRegion(currentGraph({ spec, state }), spec.threadId, allows);
  }

  /**
   * Returns the violation if the thread's rule, which another run may narrow at any time, excludes this process. Throws
   * store errors.
   */
  threadViolation(tracked: TrackedRun): Promise<AgentmaticError | undefined> {
    return this.#readerViolation(tracked.record.spec);
  }

  /** Like `threadViolation`, for the thread of a child's parent. */
  parentViolation(child: RunSpec): Promise<AgentmaticError | undefined> {
    return this.#readerViolation({ ...child, threadId: child.parent!.threadId });
  }

  async #readerViolation(spec: SpecSummary): Promise<AgentmaticError | undefined> {
    try {
      await this.#options.enforcer.checkRunReader(spec);
      return undefined;
    } catch (thrown) {
      return violationOrThrow(thrown);
    }
  }

  /** Ends a run's events with `ResidencyViolation` as soon as its thread's rule excludes this process. */
  guardEvents(spec: SpecSummary, handle: RunHandle): RunHandle {
    if (!this.#options.enforcer.canBeExcluded(spec.threadId)) return handle;
    const events = checkEachEvent(handle.events, {
      filter: (batch) => this.#checkWithRetries(spec).then(() => batch),
      isLarge: ({ seq }) => seq > 0,
    });
    return { ...handle, events };
  }

  async #checkWithRetries(spec: SpecSummary): Promise<void> {
    const { enforcer, ports } = this.#options;
    for (let retries = 0; ; retries++) {
      try {
        return await enforcer.checkRunReader(spec);
      } catch (thrown) {
        if (!AgentmaticError.is(thrown, ...transientCodes) || retries >= maxRuleRetries) throw thrown;
      }
      await sleep(ports.timers, backoffDelayMs(ruleBackoff, retries, ports.random));
    }
  }
}

function violationOrThrow(thrown: unknown): AgentmaticError {
  if (AgentmaticError.is(thrown, "ResidencyViolation")) return thrown;
  throw thrown;
}
