/** Declares who owns each collection's documents, and what deletion, expiry and export do with them. */
import { decodeItemRecord } from "../long-term-store/item-record.ts";
import { decodeAuditRecord, readLinkedThread } from "../residency/audit/audit-record-store.ts";
import type { ScheduleView } from "../run/api/runs-api.ts";
import { type CollectionName, documentName } from "../run/store/collections.ts";
import { readDocument, type StoredDocument } from "../run/store/document-store-interface.ts";
import { neverMs, upgradeSchedule } from "../run/store/schedule-documents.ts";
import { decodeThreadRecord } from "../run/store/thread-record.ts";
import { decodeTimer } from "../run/store/timer-documents.ts";
import { webhookIndexFields } from "../run/store/webhook-documents.ts";
import { decodeInbox } from "../waits/signal-inbox.ts";
import type { CollectionPolicy, DocumentFacts } from "./collection-policy.ts";

/** Documents are deleted in this order. */
export const collectionPolicies: Readonly<Record<CollectionName, CollectionPolicy>> = {
  schedule: {
    owner: "tenant",
    deletion: "before-thread",
    expiry: "with-owner",
    export: { type: "schedule", read: readValue },
    describe: describeSchedule,
  },
  item: {
    owner: "tenant",
    deletion: "keep",
    expiry: "keep",
    export: { type: "memory", read: (document) => decodeItemRecord(document).item },
    describe: (document) => ({ owners: [decodeItemRecord(document)] }),
  },
  webhook: {
    owner: "run",
    deletion: "before-thread",
    expiry: "with-owner",
    export: { type: "webhook", read: readValue },
    describe: (document) => webhookIndexFields(readValue(document)),
  },
  heldwebhook: {
    owner: "run",
    deletion: "before-thread",
    expiry: "with-owner",
    export: { type: "webhook", read: readValue },
    describe: () => ({}),
  },
  // An audit record proves where a run's data was, so it outlives the data.
  evidence: {
    owner: "run",
    deletion: "keep",
    expiry: "keep",
    export: { type: "residency-record", read: ({ key, value }) => decodeAuditRecord(documentName(key), value) },
    describe: ({ value }) => ({ threadId: readLinkedThread(value) }),
  },
  signal: {
    owner: "thread",
    deletion: "after-thread",
    expiry: "with-owner",
    export: { type: "signals", read: (document) => decodeInbox(document).signals },
    describe: (document) => ({ usedAtMs: decodeInbox(document).lastSentAtMs }),
  },
  // Applications authorize by a thread's metadata, so it goes after everything that it guards.
  thread: {
    owner: "thread",
    deletion: "after-thread",
    expiry: "with-owner",
    export: { type: "thread-metadata", read: decodeThreadRecord },
    describe: (document) => {
      const record = decodeThreadRecord(document);
      return { owners: [record], usedAtMs: record.updatedAtMs };
    },
  },
  // The rule stays, so that a thread which reuses the ID cannot leave its regions.
  residency: {
    owner: "thread",
    deletion: "keep",
    expiry: "keep",
    export: { type: "residency-rule", read: (document) => ({ regions: readDocument(document).regions }) },
    describe: () => ({}),
  },
  // A timer whose run is gone deletes itself when it fires.
  timer: { owner: "reference", deletion: "keep", expiry: "keep", export: "omit", describe: decodeTimer },
  erasure: { owner: "thread", deletion: "keep", expiry: "keep", export: "omit", describe: () => ({}) },
  due: { owner: "document" },
  link: { owner: "document" },
  graph: { owner: "cluster" },
  limit: { owner: "cluster" },
  peers: { owner: "cluster" },
  queue: { owner: "cluster" },
};

function describeSchedule(document: StoredDocument): DocumentFacts {
  const { run, nextMs } = upgradeSchedule(readValue(document) as ScheduleView);
  const pending = nextMs < neverMs && { dueMs: nextMs, usedAtMs: Number.POSITIVE_INFINITY };
  return { threadId: run?.threadId, owners: [run?.context ?? {}], ...pending };
}

function readValue<T>(document: StoredDocument): Partial<T> {
  return readDocument(document).value ?? {};
}
