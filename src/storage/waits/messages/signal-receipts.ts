/**
 * A submission whose signal joins a run stores no run of its own. Its receipt names the run that it has joined, so that a repetition
 * finds the signal there even after that run has ended. A receipt is deleted with that run's thread.
 */

import type { Ports } from "../../../ports.ts";
import { zoned, zoneOf } from "../../../run/ids.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import type { DocumentKey } from "../../../run/store/collections.ts";
import { type IndexFields, updateIndexedValue } from "../../../run/store/document-index.ts";
import { readDocument, type StoredDocument } from "../../../run/store/document-store-interface.ts";
import type { Saver } from "../../checkpoint/saver.ts";

/** A run of a key has the same ID as its thread. */
interface Receipt {
  readonly threadId: string;
  readonly usedAtMs: number;
}

const prefix = "signalreceipt/";

/** `address` is that of the workflow's key, and so includes the zone and the tenant. */
export function receiptKeyOf(address: string, name: string, idempotencyKey: string): DocumentKey {
  return `${prefix}${zoned(zoneOf(address), hashJson([address, name, idempotencyKey], 32))}`;
}

/** Returns the ID of the run that the submission has joined. The sender may have died before it sent the signal. */
export async function readReceiverId(saver: Saver, key: DocumentKey): Promise<string | undefined> {
  const document = await saver.getDocument(key);
  return document && describeReceipt(document).threadId;
}

export function writeReceipt(saver: Saver, key: DocumentKey, threadId: string, ports: Ports): Promise<void> {
  const receipt = { threadId, usedAtMs: ports.clock.wallMs() };
  return updateIndexedValue<Receipt>(saver, key, ports, indexFieldsOf, () => receipt);
}

export function describeReceipt(document: StoredDocument): Receipt & IndexFields {
  const receipt = readDocument(document).value as Receipt;
  return { ...indexFieldsOf(receipt), ...receipt };
}

/** The link lets the thread's deletion find the receipt. */
function indexFieldsOf({ threadId }: Receipt): IndexFields {
  return { threadId, linkOrder: "signal." };
}
