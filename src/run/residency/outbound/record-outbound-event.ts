/** Lists the hosts that a run contacts in its audit record, and logs the ones that break its residency rule. */

import { emitWarning } from "../../../util/optional-runtime-apis.ts";
import { type AmbientRun, withoutAmbientRun } from "../ambient-run.ts";
import type { OutboundEvent } from "./outbound-event.ts";

export interface OutboundContact extends Pick<OutboundEvent, "event" | "region"> {
  /** The host, or the class of a model whose host is unknown. */
  readonly target: string;
}

/** The audit writes of one attempt, by event and target. A run without an audit record has only the keys. */
type AuditWrites = Map<string, Promise<void> | undefined>;

/** Keeps a run that crawls the web from filling its audit record. Further hosts share one entry for each outcome. */
export const maxAuditedHosts = 32;
/** The longest DNS name with a port. */
const maxHostChars = 259;

const writesByRun: WeakMap<AmbientRun, AuditWrites> = new WeakMap();

/** Records each event and target once per attempt. Resolves once the audit record has the entry, and never rejects. */
export function recordOutboundEvent(sender: AmbientRun, given: OutboundContact): Promise<void> | undefined {
  const run = sender.declared?.by ?? sender;
  const writes: AuditWrites = writesByRun.get(run) ?? new Map();
  writesByRun.set(run, writes);
  const contact = fitInAuditRecord(given, writes);
  const key = keyOf(contact);
  if (!writes.has(key)) {
    // The store and the logger may open connections, which must not count as the run's own.
    withoutAmbientRun(() => {
      writes.set(key, writeAuditEntry(run, contact));
      if (contact.event === "blocked" || contact.event === "reported") logViolation(run, contact);
    });
  }
  return writes.get(key);
}

function fitInAuditRecord(given: OutboundContact, writes: AuditWrites): OutboundContact {
  const contact = { ...given, target: given.target.slice(0, maxHostChars) };
  // Other hosts must not crowd out a transfer.
  const maxHosts = given.event === "transferred" ? 2 * maxAuditedHosts : maxAuditedHosts;
  const hasRoom = writes.size < maxHosts || writes.has(keyOf(contact));
  return hasRoom ? contact : { event: given.event, target: "(other hosts)", region: "" };
}

/** The stored format of an audit entry has one free-text field, `reason`. */
function writeAuditEntry(run: AmbientRun, { event, target, region }: OutboundContact): Promise<void> | undefined {
  return run.audit?.({ event, reason: target, region });
}

function logViolation(run: AmbientRun, { event, target, region }: OutboundContact): void {
  const message = `${event === "blocked" ? "Blocked" : "Sent"} a request outside the run's residency rule`;
  // A run without a checkpointer has no audit record, and by default no logger either.
  if (event === "reported" && !run.audit) emitWarning(`${message}: ${target}`);
  else run.logger.log("warn", message, { runId: run.runId, target, region });
}

function keyOf({ event, target }: OutboundContact): string {
  return `${event} ${target}`;
}
