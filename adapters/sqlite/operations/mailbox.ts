/** The messages of one thread, which is given by its row ID. Each operation runs inside a transaction. */

import type { Mail } from "../../../src/run/store/thread-claim-types.ts";
import { type ConsumedMessage, minRememberedKeys } from "../../../src/run/store/wait-store-interface.ts";
import type { StoredMessage } from "../../../src/storage/store-copy/bulk-access-interface.ts";
import type { SqliteSession } from "../connection/connection.ts";
import * as sql from "../sql/waits.ts";

interface MailboxRow {
  readonly received: number;
  readonly consumed: number;
  readonly unconsumed_bytes: number;
}

interface MessageRow {
  readonly id: number;
  readonly is_consumed: number;
  readonly bytes: number;
}

export const emptyMailbox: MailboxRow = { received: 0, consumed: 0, unconsumed_bytes: 0 };

export function readMailbox(session: SqliteSession, thread: number): MailboxRow {
  return session.sql<MailboxRow>(sql.selectMailbox).get(thread) ?? emptyMailbox;
}

export function findMessage(session: SqliteSession, thread: number, key: string): MessageRow | undefined {
  return session.sql<MessageRow>(sql.selectMessage).get(thread, key);
}

export function readMail(session: SqliteSession, thread: number): Mail {
  const rows = session.sql<Mail["messages"][number]>(sql.selectUnconsumed).all(thread);
  return { seen: readMailbox(session, thread).received, messages: rows.map(({ key, data }) => ({ key, data })) };
}

export function listConsumedKeys(session: SqliteSession, thread: number): string[] {
  const rows = session.sql<{ key: string }>(sql.selectConsumedKeys).all(thread);
  return rows.map(({ key }) => key);
}

export function readReply(session: SqliteSession, thread: number, key: string): Uint8Array | undefined {
  return session.sql<{ data: Uint8Array | null }>(sql.selectReply).get(thread, key)?.data ?? undefined;
}

export function addMessage(session: SqliteSession, thread: number, key: string, data: Uint8Array): void {
  const { received } = addToCounters(session, thread, { received: 1, unconsumed_bytes: data.length });
  session.sql(sql.insertMessage).run(thread, key, received, data);
}

/** Appends a message of another store. Unlike `consumeMessage`, it forgets no key. */
export function copyMessage(session: SqliteSession, thread: number, { key, isConsumed, data }: StoredMessage): void {
  addMessage(session, thread, key, isConsumed ? new Uint8Array() : data!);
  if (!isConsumed) return;
  const { consumed } = addToCounters(session, thread, { consumed: 1 });
  session.sql(sql.consumeMessage).run(consumed, data, findMessage(session, thread, key)!.id);
}

export function consumeMessage(session: SqliteSession, thread: number, { key, reply }: ConsumedMessage): void {
  const message = findMessage(session, thread, key);
  if (!message || message.is_consumed) return;
  const { consumed } = addToCounters(session, thread, { consumed: 1, unconsumed_bytes: -message.bytes });
  session.sql(sql.consumeMessage).run(consumed, reply ?? null, message.id);
  session.sql(sql.forgetOldKeys).run(thread, consumed - minRememberedKeys);
}

export function replaceMessage(session: SqliteSession, thread: number, key: string, data: Uint8Array | null): void {
  if (!data) consumeMessage(session, thread, { key });
  const message = findMessage(session, thread, key);
  if (!message || (data && message.is_consumed)) return;
  if (data) addToCounters(session, thread, { unconsumed_bytes: data.length - message.bytes });
  session.sql(sql.replaceMessageData).run(data, message.id);
}

function addToCounters(session: SqliteSession, thread: number, changes: Partial<MailboxRow>): MailboxRow {
  const stored = readMailbox(session, thread);
  const add = (name: keyof MailboxRow) => stored[name] + (changes[name] ?? 0);
  const next = { received: add("received"), consumed: add("consumed"), unconsumed_bytes: add("unconsumed_bytes") };
  session.sql(sql.replaceMailbox).run(thread, next.received, next.consumed, next.unconsumed_bytes);
  return next;
}
