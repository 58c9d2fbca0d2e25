/** Decides on each HTTP request of a run with a residency rule, and lists the hosts in the run's audit record. */
import { AgentmaticError } from "../../errors.ts";
import { metricNames } from "../../telemetry/metrics/metric-definitions.ts";
import { emitWarning } from "../../util/optional-runtime-apis.ts";
import { readProperty } from "../../util/read-property.ts";
import { type AmbientRun, ambientRun, outsideRun } from "../ambient-run.ts";
import type { OutboundEvent } from "../audit/audit-record.ts";
import { allowsRegion, formatRegions } from "../rule.ts";
import { describeHostDeclaration, outboundSettings } from "./outbound-settings.ts";

export interface RequestDecision {
  /** Present if the request must not be sent. */
  readonly error?: AgentmaticError;
  /** Resolves once the host is in the audit record. Never rejects. */
  readonly recorded?: Promise<void> | undefined;
}

/** Keeps a run that crawls the web from filling its audit record. Further hosts share one entry for each outcome. */
export const maxAuditedHosts = 32;
/** The longest DNS name with a port. */
const maxHostChars = 259;
const maxCauseDepth = 8;
/** The `details.reason` of the errors of `checkRequest` and `checkOutboundCall`. */
const refusalReasons: readonly unknown[] = ["outbound-guard", "outbound-call"];

const recordedEvents: WeakMap<AmbientRun, Map<string, Promise<void> | undefined>> = new WeakMap();

/** Whether the guard applies to the code that is executing. */
export function isGuarded(): boolean {
  return ambientRun()?.residency !== undefined && outboundSettings().guard !== "off";
}

/** Decides on a request that needs checking: see `isGuarded`. */
export function checkRequest(url: URL): RequestDecision {
  const run = ambientRun();
  // `data:`, `blob:` and `file:` URLs have no host.
  if (!run?.residency || url.host === "") return {};
  const { hosts, guard } = outboundSettings();
  const region = hosts.regionOf(url) ?? "";
  const event = allowsRegion(run.residency, region) ? "contacted" : guard === "report" ? "reported" : "blocked";
  const recorded = recordOutboundEvent(run, { event, region, reason: url.host });
  if (event !== "blocked") return { recorded };
  run.metrics.add(metricNames.residencyRefusals, 1, { gate: "call" });
  const fix = region ? "" : ` To declare its region, ${describeHostDeclaration(url)}.`;
  const text = `Host ${url.host} is in ${region || "no known region"}, outside of the run's residency rule (${formatRegions(run.residency.regions)}): the request was not sent.${fix}`;
  const details = { filter: "residency", reason: "outbound-guard", host: url.host };
  const error = new AgentmaticError("ResidencyViolation", text, { details });
  // LangChain retries every error without this mark.
  Object.defineProperty(error, Symbol.for("langchain.errors.retryable"), { value: false });
  return { recorded, error };
}

/** Resolves once the request may be sent and is audited. Throws `ResidencyViolation`. */
export async function checkAndRecordRequest(url: URL): Promise<void> {
  const { error, recorded } = checkRequest(url);
  await recorded;
  if (error) throw error;
}

/** Audits the first event for each target in an attempt, and logs it if it breaks the rule. */
export function recordOutboundEvent(run: AmbientRun, given: OutboundEvent): Promise<void> | undefined {
  const known = recordedEvents.get(run) ?? new Map<string, Promise<void> | undefined>();
  recordedEvents.set(run, known);
  const { event } = given;
  const target = given.reason.slice(0, maxHostChars);
  const hasRoom = known.size < maxAuditedHosts || known.has(`${event} ${target}`);
  const [reason, region] = hasRoom ? [target, given.region] : ["(other hosts)", ""];
  const key = `${event} ${reason}`;
  if (known.has(key)) return known.get(key);
  return outsideRun(() => {
    known.set(key, run.audit?.({ event, reason, region }));
    if (event === "contacted") return known.get(key);
    const message = `${event === "blocked" ? "Blocked" : "Sent"} a request outside the run's residency rule`;
    // A run without a checkpointer has no audit record, and by default no logger either.
    if (event === "reported" && !run.audit) emitWarning(`${message}: ${reason}`);
    else run.logger.log("warn", message, { runId: run.runId, target: reason, region });
    return known.get(key);
  });
}

/** Returns the refusal that caused `thrown`, since clients and middleware wrap it in their own errors. Otherwise `thrown`. */
export function unwrapBlockedRequest(thrown: unknown): unknown {
  for (let cause = thrown, depth = 0; cause && depth < maxCauseDepth; depth++) {
    if (refusalReasons.includes(readProperty(readProperty(cause, "details"), "reason"))) return cause;
    cause = readProperty(cause, "cause");
  }
  return thrown;
}
