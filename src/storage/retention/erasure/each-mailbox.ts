import { zoneStores } from "../../../run/store/document-index.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import { maxThreadsPerMailQuery } from "../../../run/store/wait-store-interface.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { type Keyed, readMessages, type StoredMessage } from "../../waits/messages/stored-messages.ts";

export interface Mailbox {
  readonly threadId: string;
  readonly messages: readonly Keyed<StoredMessage>[];
}

/** Yields the unconsumed messages of every thread. Unless `strict` is set, a thread whose messages are unreadable has none. */
export async function* eachMailbox(saver: Saver, strict: boolean): AsyncGenerator<Mailbox, void> {
  for (const store of zoneStores(saver))
    for (let cursor = {}; ; ) {
      const page = await store.waits.listThreadsWithMail({ limit: maxThreadsPerMailQuery, ...cursor });
      if (page.length === 0) break;
      for (const threadId of page) yield { threadId, messages: await readMailbox(store, threadId, strict) };
      cursor = { after: page.at(-1)! };
    }
}

async function readMailbox(saver: Saver, threadId: string, strict: boolean): Promise<Mailbox["messages"]> {
  try {
    return await readMessages(saver, threadId);
  } catch (thrown) {
    if (strict || !isUnreadable(thrown)) throw thrown;
    return [];
  }
}
