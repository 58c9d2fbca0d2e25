/**
 * The receipt of a submission with a signal names the one run that gets the signal. A repetition finds the signal there even after that run
 * has ended, and a stalled first try cannot choose another run. A receipt is deleted with that run's thread.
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

/** Returns the ID of the chosen run. The sender may have died before it sent the signal or stored that run. */
export async function readReceiverId(saver: Saver, key: DocumentKey): Promise<string | undefined> {
  const document = await saver.getDocument(key);
  return document && describeReceipt(document).threadId;
}

/** Makes `threadId` the receiver, unless another try has changed the receipt since it named `knownId`. Returns whether it is the receiver. */
export async function chooseReceiver(
  saver: Saver,
  key: DocumentKey,
  knownId: string | undefined,
  threadId: string,
  ports: Ports,
): Promise<boolean> {
  let isChosen = false;
  await updateIndexedValue<Receipt>(saver, key, ports, indexFieldsOf, (stored) => {
    const isUnchanged = stored?.threadId === knownId;
    isChosen = isUnchanged || stored?.threadId === threadId;
    return isUnchanged ? { threadId, usedAtMs: ports.clock.wallMs() } : undefined;
  });
  return isChosen;
}

export function describeReceipt(document: StoredDocument): Receipt & IndexFields {
  const receipt = readDocument(document).value as Receipt;
  return { ...indexFieldsOf(receipt), ...receipt };
}

/** The link lets the thread's deletion find the receipt. */
function indexFieldsOf({ threadId }: Receipt): IndexFields {
  return { threadId, linkOrder: "signal." };
}
