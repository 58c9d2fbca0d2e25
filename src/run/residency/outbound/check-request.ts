/** Decides whether a pinned process, or a run with a residency rule, may send a request or open a connection. */
import { AgentmaticError } from "../../../errors.ts";
import { emitWarning } from "../../../util/optional-runtime-apis.ts";
import { readProperty } from "../../../util/read-property.ts";
import type { ResidencyRule } from "../../run-record.ts";
import { metricNames } from "../../telemetry/metrics/metric-definitions.ts";
import { installedMetrics } from "../../telemetry/metrics/metrics-interface.ts";
import { type AmbientRun, ambientRun } from "../ambient-run.ts";
import { allowsRegion, formatRegions } from "../rule.ts";
import { langChainScope } from "./langchain-scope.ts";
import { describeHostDeclaration, outboundSettings } from "./outbound-settings.ts";
import { isOwnHost, isParentServer } from "./own-hosts.ts";
import { pinnedRule, unknownLocationAdvice } from "./pinned-rule.ts";
import { routedZoneOfUrl } from "./provider-routing.ts";
import { type OutboundContact, recordOutboundEvent } from "./record-outbound-event.ts";

export interface RequestDecision {
  /** Present if the request must not be sent. */
  readonly error?: AgentmaticError;
  /** Resolves once the host is in the audit record. Never rejects. */
  readonly recorded?: Promise<void> | undefined;
}

interface Violation {
  readonly rule: ResidencyRule;
  /** The region that the rule excludes, or "" for a host that is not in the table. */
  readonly region: string;
  /** Whether the host itself is allowed, but its provider routes the model's calls to `region`. */
  readonly isRouted: boolean;
}

const maxWarnedHosts = 32;
const maxCauseDepth = 8;
const refusalDetails = { filter: "residency", reason: "outbound-guard" };
/** The `details.reason` of the errors of `checkRequest` and `checkOutboundCall`. */
const refusalReasons: readonly unknown[] = ["outbound-guard", "outbound-call"];

const warnedHosts: Set<string> = new Set();

// Shared by all copies of this package, because one may have wrapped `node:net` and another `node:http`.
const checkedKey = Symbol.for("agentmatic.request-is-checked");
const globals = globalThis as { [checkedKey]?: boolean | undefined };

/** Whether the guard applies to the code that is executing. */
export function isGuarded(): boolean {
  const { guard } = outboundSettings();
  return guard === "pinned" || (guard !== "off" && ambientRun()?.residency !== undefined);
}

/** Decides whether an HTTP request may be sent. Call this only if `isGuarded()` is true. */
export function checkRequest(url: URL): RequestDecision {
  const run = ambientRun();
  return decide(url, run?.residency ? run : undefined);
}

/** Returns an error if a socket, HTTP/2 session or WebSocket must not be opened or used. */
export function checkConnection(url: URL): AgentmaticError | undefined {
  if (!isGuarded() || isOwnHost(url)) return undefined;
  const run = ambientRun();
  // With `ctx.checkRegion`, a node declares the region of a host that the table lacks, such as its database.
  const isDeclared = langChainScope()?.isDeclared && outboundSettings().hosts.regionOf(url) === undefined;
  const isExempt = globals[checkedKey] || (isDeclared && !routedZoneOfUrl(url));
  return decide(url, run?.residency && !isExempt ? run : undefined).error;
}

/**
 * Exempts the connections that `open` creates synchronously from the current run's rule. Their request has already passed
 * `checkRequest`, and a connection pool may open them in the async context of another run.
 */
export function forCheckedRequest<T>(open: () => T): T {
  const outer = globals[checkedKey];
  globals[checkedKey] = true;
  try {
    return open();
  } finally {
    globals[checkedKey] = outer;
  }
}

/** @param run The run whose rule applies, in addition to that of a pinned process. */
function decide(url: URL, run: AmbientRun | undefined): RequestDecision {
  // `data:`, `blob:` and `file:` URLs have no host.
  if (url.host === "" || (!run && isOwnHost(url))) return {};
  const { hosts, guard } = outboundSettings();
  const hostRegion =
    hosts.regionOf(url) ?? ambientRun()?.declared?.region ?? (run && isParentServer(url) ? run.region : "");
  const isApproved = hosts.isApprovedTransfer(url);
  const ofProcess = findViolation(guard === "pinned" ? pinnedRule() : undefined, url, hostRegion, isApproved);
  const violation = findViolation(run?.residency, url, hostRegion, isApproved) ?? ofProcess;
  const contact = { target: url.host, region: violation?.region ?? hostRegion };
  const record = (event: OutboundContact["event"]) => run && recordOutboundEvent(run, { ...contact, event });
  const isTransfer = isApproved && run?.residency && !allowsRegion(run.residency, hostRegion);
  if (!violation) return { recorded: record(isTransfer ? "transferred" : "contacted") };
  if (guard === "report") return { recorded: record("reported") };

  const recorded = record("blocked");
  const error = createRefusal(url, violation, run, !ofProcess || isOwnHost(url));
  (run?.metrics ?? installedMetrics).add(metricNames.residencyRefusals, 1, { gate: "call" });
  warnOnce(url.host, error.message);
  return { recorded, error };
}

/** An approval covers the host's declared region, and no other to which its provider routes. */
function findViolation(
  rule: ResidencyRule | undefined,
  url: URL,
  hostRegion: string,
  isApproved: boolean,
): Violation | undefined {
  if (!rule) return undefined;
  const allowed = isApproved ? { regions: [...rule.regions, hostRegion] } : rule;
  if (!allowsRegion(allowed, hostRegion)) return { rule, region: hostRegion, isRouted: false };
  const routedZone = routedZoneOfUrl(url);
  return routedZone && !allowsRegion(allowed, routedZone) ? { rule, region: routedZone, isRouted: true } : undefined;
}

function createRefusal(
  url: URL,
  { rule, region, isRouted }: Violation,
  run: AmbientRun | undefined,
  isAllowedOutsideRuns: boolean,
): AgentmaticError {
  const subject = isRouted ? `The model at ${url.host}` : `Host ${url.host}`;
  const ruleName = rule === run?.residency ? "the run's residency rule" : "the rule that this process is pinned to";
  const fix = region ? "" : ` To declare its region, ${describeHostDeclaration(url)}.`;
  const sharedWork =
    rule === run?.residency && isAllowedOutsideRuns
      ? " If this is shared work that the run only started, such as a timer, start it in outsideRun()."
      : "";
  const text = `${subject} is in ${region || "no known region"}, outside of ${ruleName} (${formatRegions(rule.regions) || unknownLocationAdvice}): the request was not sent.${fix}${sharedWork}`;
  const error = new AgentmaticError("ResidencyViolation", text, { details: { ...refusalDetails, host: url.host } });
  // LangChain retries every error without this mark.
  return Object.defineProperty(error, Symbol.for("langchain.errors.retryable"), { value: false });
}

/**
 * Exporters and error trackers swallow their errors, and a run's logger is silent by default. Their timers may start inside
 * a run, whose rule then applies to a whole batch.
 */
function warnOnce(host: string, message: string): void {
  if (warnedHosts.size >= maxWarnedHosts || warnedHosts.has(host)) return;
  warnedHosts.add(host);
  emitWarning(message);
}

/** Resolves once the request may be sent and is audited. Throws `ResidencyViolation`. */
export async function checkAndRecordRequest(url: URL): Promise<void> {
  const { error, recorded } = checkRequest(url);
  await recorded;
  if (error) throw error;
}

/** Returns the refusal that caused `thrown`, since clients and middleware wrap it in their own errors. Otherwise `thrown`. */
export function unwrapBlockedRequest(thrown: unknown): unknown {
  return findRefusal(thrown) ?? thrown;
}

export function findRefusal(thrown: unknown): unknown {
  for (let cause = thrown, depth = 0; cause && depth < maxCauseDepth; depth++) {
    if (refusalReasons.includes(readProperty(readProperty(cause, "details"), "reason"))) return cause;
    // node-fetch copies only the code and the message.
    if (readProperty(cause, "errno") === "ResidencyViolation")
      return new AgentmaticError("ResidencyViolation", (cause as Error).message, { cause, details: refusalDetails });
    cause = readProperty(cause, "cause");
  }
  return undefined;
}
