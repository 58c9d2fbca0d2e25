import { afterEach, describe, expect, test } from "vitest";
import {
  type AuditEntry,
  type AuditEvent,
  type AuditRecord,
  appendAuditEvents,
  verifyAuditRecord,
} from "../../../src/residency/audit/audit-record.ts";
import { installAuditKey } from "../../../src/residency/audit/signing-key.ts";
import { maxDocumentBytes } from "../../../src/run/store/document-store.ts";

const key = new Uint8Array(32).fill(7);
const store = { id: "s", region: "eu-west-1" };
const remark = (event: AuditEvent["event"], own: Partial<AuditEvent> = {}): AuditEvent => ({
  ...{ atMs: 1, event, region: "eu-west-1", store, worker: "", attempt: 1, gate: "", reason: "" },
  ...own,
});
const whole = [
  remark("admitted", { regions: ["eu-west-1"] }),
  remark("dispatched", { worker: "a" }),
  remark("claimed", { worker: "a" }),
  remark("handed-off", { worker: "a", reason: "lost" }),
  remark("claimed", { worker: "b", attempt: 2 }),
  remark("ended", { worker: "b", attempt: 2, reason: "succeeded" }),
];
const none = (keyed: boolean): AuditRecord => ({ runId: "r", keyed, entries: [] });

afterEach(() => installAuditKey(undefined));

describe.each([
  ["hashes", undefined],
  ["a keyed hash chain", key],
])("%s", (_, own) => {
  const evidence = appendAuditEvents(none(own !== undefined), whole, own);
  const changed = (change: (entries: AuditEntry[]) => unknown) => {
    const entries = JSON.parse(JSON.stringify(evidence.entries)) as AuditEntry[];
    change(entries);
    return verifyAuditRecord({ ...evidence, entries }, own)?.seq;
  };

  test("verifies, and is the same for batched and single appends", () => {
    expect(verifyAuditRecord(evidence, own)).toBeUndefined();
    const single = whole.reduce((before, one) => appendAuditEvents(before, [one], own), none(own !== undefined));
    expect(single).toEqual(evidence);
  });

  test.each(evidence.entries.map(({ seq, event }) => [seq, event] as const))(
    "detects that entry %i (%s) was changed, removed, duplicated or moved",
    (seq) => {
      const at = seq - 1;
      const last = evidence.entries.length;
      for (const field of ["atMs", "event", "region", "worker", "attempt", "gate", "reason", "hash", "seq"] as const) {
        const other = typeof evidence.entries[at]![field] === "number" ? 99 : "other";
        expect(
          changed((entries) => Object.assign(entries[at]!, { [field]: other })),
          field,
        ).toBe(seq);
      }
      expect(changed((entries) => Object.assign(entries[at]!.store, { region: "us-east-1" }))).toBe(seq);
      expect(changed((entries) => Object.assign(entries[at]!, { regions: ["us-east-1"] }))).toBe(seq);
      // Removal of the last entry is detected by comparing with the run's status. See audit.test.ts.
      if (seq < last) expect(changed((entries) => entries.splice(at, 1))).toBe(seq);
      expect(changed((entries) => entries.splice(at, 0, entries[at]!))).toBe(seq + 1);
      if (seq < last) expect(changed((entries) => entries.splice(at, 2, entries[at + 1]!, entries[at]!))).toBe(seq);
    },
  );

  test("is bound to its run ID", () => {
    expect(verifyAuditRecord({ ...evidence, runId: "other" }, own)?.seq).toBe(1);
  });
});

test("verification fails with a wrong key, an unkeyed record or a missing key", () => {
  const forged = appendAuditEvents(none(true), whole, new Uint8Array(32));
  expect(verifyAuditRecord(forged, key)?.seq).toBe(1);
  expect(verifyAuditRecord(appendAuditEvents(none(false), whole), key)?.problem).toContain(
    "was written without AGENTMATIC_AUDIT_KEY",
  );
  expect(verifyAuditRecord(appendAuditEvents(none(true), whole, key))?.problem).toContain(
    "cannot be checked without AGENTMATIC_AUDIT_KEY",
  );
});

test("deduplicates events, and keeps the end entry last when an event arrives late", () => {
  const evidence = appendAuditEvents(none(false), whole);
  expect(appendAuditEvents(evidence, whole.slice(1)).entries).toHaveLength(whole.length);
  const late = appendAuditEvents(evidence, [remark("refused", { worker: "c", gate: "worker" })]);
  expect(late.entries.slice(-2).map(({ event }) => event)).toEqual(["refused", "ended"]);
  expect(verifyAuditRecord(late)).toBeUndefined();
  const thawed = appendAuditEvents(evidence, [remark("claimed", { worker: "z" })]);
  expect(thawed.entries.slice(-2).map(({ event }) => event)).toEqual(["claimed", "ended"]);
  const next = appendAuditEvents(evidence, [remark("claimed", { worker: "z", attempt: 3 })]);
  expect(next.entries.at(-1)?.event).toBe("claimed");
});

test("marks a full record and reserves room for the end entry", () => {
  let evidence = appendAuditEvents(none(false), whole.slice(0, 1));
  for (let attempt = 1; attempt < 400; attempt++) {
    evidence = appendAuditEvents(evidence, [remark("claimed", { worker: "w".repeat(22), attempt })]);
  }
  evidence = appendAuditEvents(evidence, [remark("ended", { attempt: 400, reason: "succeeded" })]);
  expect(evidence.entries.slice(-2).map(({ event }) => event)).toEqual(["full", "ended"]);
  expect(JSON.stringify(evidence).length).toBeLessThan(maxDocumentBytes);
  expect(evidence.entries.length).toBeGreaterThan(150);
  expect(verifyAuditRecord(evidence)).toBeUndefined();
});

test("rejects a key shorter than 32 bytes", () => {
  expect(() => installAuditKey(new Uint8Array(31), "AGENTMATIC_AUDIT_KEY")).toThrow(/^AGENTMATIC_AUDIT_KEY: /);
});
