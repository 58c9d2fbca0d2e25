import { afterEach, describe, expect, test } from "vitest";
import {
  type AuditEntry,
  type AuditEvent,
  type AuditRecord,
  appendAuditEvents,
  verifyAuditRecord,
} from "../../../../../src/run/residency/audit/audit-record.ts";
import { installAuditKey } from "../../../../../src/run/residency/audit/signing-key.ts";
import { maxDocumentBytes } from "../../../../../src/run/store/document-store-interface.ts";
import { invalidField } from "../../../../support/error-matchers.ts";

const key = new Uint8Array(32).fill(7);
const store = { id: "s", region: "eu-west-1" };
const auditEvent = (event: AuditEvent["event"], overrides: Partial<AuditEvent> = {}): AuditEvent => ({
  ...{ atMs: 1, event, region: "eu-west-1", store, worker: "", attempt: 1, gate: "", reason: "" },
  ...overrides,
});
const allEvents = [
  auditEvent("admitted", { regions: ["eu-west-1"] }),
  auditEvent("dispatched", { worker: "a" }),
  auditEvent("claimed", { worker: "a" }),
  auditEvent("handed-off", { worker: "a", reason: "lost" }),
  auditEvent("claimed", { worker: "b", attempt: 2 }),
  auditEvent("ended", { worker: "b", attempt: 2, reason: "succeeded" }),
];
const emptyRecord = (keyed: boolean): AuditRecord => ({ runId: "r", keyed, entries: [] });

afterEach(() => installAuditKey(undefined));

describe.each([
  ["a hash chain", undefined],
  ["a keyed hash chain", key],
])("%s", (_, chainKey) => {
  const record = appendAuditEvents(emptyRecord(chainKey !== undefined), allEvents, chainKey);
  const firstInvalidSeq = (change: (entries: AuditEntry[]) => unknown) => {
    const entries = JSON.parse(JSON.stringify(record.entries)) as AuditEntry[];
    change(entries);
    return verifyAuditRecord({ ...record, entries }, chainKey)?.seq;
  };

  test("verifies, and is the same for batched and single appends", () => {
    expect(verifyAuditRecord(record, chainKey)).toBeUndefined();
    const single = allEvents.reduce(
      (before, event) => appendAuditEvents(before, [event], chainKey),
      emptyRecord(chainKey !== undefined),
    );
    expect(single).toEqual(record);
  });

  test.each(record.entries.map(({ seq, event }) => [seq, event] as const))(
    "detects that entry %i (%s) was changed, removed, duplicated or moved",
    (seq) => {
      const at = seq - 1;
      const last = record.entries.length;
      for (const field of ["atMs", "event", "region", "worker", "attempt", "gate", "reason", "hash", "seq"] as const) {
        const other = typeof record.entries[at]![field] === "number" ? 99 : "other";
        expect(
          firstInvalidSeq((entries) => Object.assign(entries[at]!, { [field]: other })),
          field,
        ).toBe(seq);
      }
      expect(firstInvalidSeq((entries) => Object.assign(entries[at]!.store, { region: "us-east-1" }))).toBe(seq);
      expect(firstInvalidSeq((entries) => Object.assign(entries[at]!, { regions: ["us-east-1"] }))).toBe(seq);
      // Removal of the last entry is detected by comparing with the run's status. See audit-runs.test.ts.
      if (seq < last) expect(firstInvalidSeq((entries) => entries.splice(at, 1))).toBe(seq);
      expect(firstInvalidSeq((entries) => entries.splice(at, 0, entries[at]!))).toBe(seq + 1);
      if (seq < last)
        expect(firstInvalidSeq((entries) => entries.splice(at, 2, entries[at + 1]!, entries[at]!))).toBe(seq);
    },
  );

  test("is bound to its run ID", () => {
    expect(verifyAuditRecord({ ...record, runId: "other" }, chainKey)?.seq).toBe(1);
  });
});

test("verification fails with a wrong key, an unkeyed record or a missing key", () => {
  const forged = appendAuditEvents(emptyRecord(true), allEvents, new Uint8Array(32));
  expect(verifyAuditRecord(forged, key)?.seq).toBe(1);
  expect(verifyAuditRecord(appendAuditEvents(emptyRecord(false), allEvents), key)?.problem).toContain(
    "AGENTMATIC_AUDIT_KEY",
  );
  expect(verifyAuditRecord(appendAuditEvents(emptyRecord(true), allEvents, key))?.problem).toContain(
    "AGENTMATIC_AUDIT_KEY",
  );
});

test("deduplicates events, and keeps the end entry last when an event arrives late", () => {
  const record = appendAuditEvents(emptyRecord(false), allEvents);
  expect(appendAuditEvents(record, allEvents.slice(1)).entries).toHaveLength(allEvents.length);
  const late = appendAuditEvents(record, [auditEvent("refused", { worker: "c", gate: "worker" })]);
  expect(late.entries.slice(-2).map(({ event }) => event)).toEqual(["refused", "ended"]);
  expect(verifyAuditRecord(late)).toBeUndefined();
  const thawed = appendAuditEvents(record, [auditEvent("claimed", { worker: "z" })]);
  expect(thawed.entries.slice(-2).map(({ event }) => event)).toEqual(["claimed", "ended"]);
  const next = appendAuditEvents(record, [auditEvent("claimed", { worker: "z", attempt: 3 })]);
  expect(next.entries.at(-1)?.event).toBe("claimed");
});

test("marks a full record and reserves room for the end entry", () => {
  let record = appendAuditEvents(emptyRecord(false), allEvents.slice(0, 1));
  for (let attempt = 1; attempt < 400; attempt++) {
    record = appendAuditEvents(record, [auditEvent("handed-off", { worker: "w".repeat(22), attempt })]);
  }
  record = appendAuditEvents(record, [auditEvent("ended", { attempt: 400, reason: "succeeded" })]);
  expect(record.entries.slice(-2).map(({ event }) => event)).toEqual(["full", "ended"]);
  expect(JSON.stringify(record).length).toBeLessThan(maxDocumentBytes);
  expect(record.entries.length).toBeGreaterThan(150);
  expect(verifyAuditRecord(record)).toBeUndefined();
});

test("rejects a key shorter than 32 bytes", () => {
  expect(() => installAuditKey(new Uint8Array(31), "AGENTMATIC_AUDIT_KEY")).toThrow(
    invalidField("AGENTMATIC_AUDIT_KEY"),
  );
});

test("the record of a run that keeps waking stops growing, but still shows a new region and the end", () => {
  const wake = (attempt: number, region = "eu-west-1", reason = "interrupted") => [
    auditEvent("dispatched", { worker: `w${attempt}`, attempt, region }),
    auditEvent("claimed", { worker: `w${attempt}`, attempt, region }),
    auditEvent("ended", { worker: `w${attempt}`, attempt, region, reason }),
  ];
  let record = appendAuditEvents(emptyRecord(false), allEvents.slice(0, 1));
  let attempt = 1;
  for (let count = 0; count < record.entries.length; attempt++) {
    count = record.entries.length;
    record = appendAuditEvents(record, wake(attempt));
  }

  record = appendAuditEvents(record, wake(attempt, "us-east-1", "succeeded"));

  expect(record.entries.slice(-3)).toMatchObject(wake(attempt, "us-east-1", "succeeded"));
  expect(JSON.stringify(record).length).toBeLessThan(maxDocumentBytes * 0.6);
  expect(verifyAuditRecord(record)).toBeUndefined();
});
