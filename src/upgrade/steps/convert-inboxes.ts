/** Before release 0.9, a thread's signals were in one document, and those of a burst in further pages. They become messages. */

import { documentName } from "../../run/store/collections.ts";
import { threadKeyPrefix } from "../../run/store/document-index.ts";
import { deleteIfUnchanged } from "../../run/store/document-scans-and-updates.ts";
import { damagedDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";
import { decodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import {
  decodeSignalList,
  listUnconsumed,
  restoreConsumedKeys,
  type SignalList,
} from "../../storage/transfer/transfer-signals.ts";
import { restoreSignal } from "../../storage/waits/messages/stored-messages.ts";
import { concurrencyOf, convertAll } from "../convert-all.ts";
import { decodeUnlessCorrupt } from "../decode-unless-corrupt.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { eachOldDocumentPage, rawStoreOf } from "../select-saver.ts";
import { deleteCollection } from "./delete-collection.ts";

/** `sequence` is a signal's position among those that have not fitted into the inbox's front. */
type OldSignal = SignalList["signals"][number] & { readonly sequence?: number };

interface Inbox extends SignalList {
  readonly signals: readonly OldSignal[];
  readonly overflow?: {
    /** `moved` has the `sequence` of each signal that has left the page. */
    readonly pages: readonly { readonly id: string; readonly moved: readonly number[] }[];
    readonly tail: readonly OldSignal[];
  };
}

const pagePrefix = "signalpage/";

export const convertInboxes: MigrationStep = {
  subject: "inboxes of signals",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    for await (const page of eachOldDocumentPage(context, "signal/", 500)) {
      const inboxes = page.map((old) => ({ ...old, inbox: decodeUnlessCorrupt(old.document, decodeInbox) }));
      const convert = () =>
        convertAll(
          inboxes,
          async ({ document, context: { saver }, inbox }) => {
            if (inbox) await sendSignals(saver, documentName(document.key), inbox);
            await deleteIfUnchanged(saver, document);
          },
          concurrencyOf(context.saver),
        );
      yield { count: page.length, convert };
    }
    // Erasure would not find a corrupt inbox any more, so it goes too.
    for (const prefix of ["signal/", pagePrefix]) yield* deleteCollection(rawStoreOf(context), prefix);
  },
};

async function sendSignals(saver: Saver, threadId: string, inbox: Inbox): Promise<void> {
  const all = [...inbox.signals, ...(await readPages(saver, threadId, inbox)), ...(inbox.overflow?.tail ?? [])];
  const signals = all.sort((a, b) => (a.sequence ?? -1) - (b.sequence ?? -1)).map(({ sequence: _, ...rest }) => rest);
  const list = { ...inbox, signals };
  await restoreConsumedKeys(saver, threadId, list);
  for (const signal of listUnconsumed(list)) await restoreSignal(saver, threadId, signal);
}

/** Erasure may have removed some of a page's signals, or the page. */
async function readPages(saver: Saver, threadId: string, { overflow }: Inbox): Promise<OldSignal[]> {
  const signals: OldSignal[] = [];
  for (const { id, moved } of overflow?.pages ?? []) {
    const document = await saver.getDocument(threadKeyPrefix(pagePrefix as never, threadId) + id);
    const stored = (document && decodeUnlessCorrupt(document, decodePage)) ?? [];
    signals.push(...stored.filter(({ sequence }) => !moved.includes(sequence!)));
  }
  return signals;
}

function decodeInbox({ key, value }: StoredDocument): Inbox {
  return decodeSignalList(value, key);
}

function decodePage({ key, value }: StoredDocument): readonly OldSignal[] {
  const page = decodeValue(value) as { readonly signals?: readonly OldSignal[] } | null;
  if (Array.isArray(page?.signals)) return page.signals;
  throw damagedDocument(key);
}
