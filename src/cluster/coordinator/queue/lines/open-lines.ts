/**
 * Tracks the lines that this process is working on. Each has a stored reminder, which this process keeps postponing like a lease. If the
 * process crashes, the reminder becomes due and another process finishes the work.
 */

import { writeDocument } from "../../../../run/store/collections.ts";
import { Line, type LineHost, type LineOutcome, type LineRequest } from "../../../../storage/waits/lines/line.ts";
import { deleteLineDocument, encodeReminder, reminderDelayMs } from "../../../../storage/waits/lines/line-documents.ts";

interface OpenLine {
  readonly line: Line;
  /** The operations in progress, and the IDs of the holders that this process watches. */
  readonly users: Set<unknown>;
  reminder: { readonly key: string; readonly dueMs: number; readonly stored: Promise<void> } | undefined;
  cancelClosing?: () => void;
}

/** A line that is used again within this time keeps its reminder. */
const idleMs = 500;

export class OpenLines {
  readonly #host: LineHost;
  readonly #lines: Map<string, OpenLine> = new Map();
  #closed = false;
  /** When a user last entered or left a line, in monotonic time. */
  lastUsedMs: number = Number.NEGATIVE_INFINITY;

  constructor(host: LineHost) {
    this.#host = host;
  }

  async advance(id: string, request: LineRequest): Promise<LineOutcome> {
    try {
      await this.enter(id, request);
      const outcome = await this.#lines.get(id)!.line.advance(request);
      this.leave(id, request);
      return outcome;
    } catch (thrown) {
      this.leave(id, request, true);
      throw thrown;
    }
  }

  /** Resolves once the line's reminder is stored. It is renewed until every user has left. */
  enter(id: string, user: unknown): Promise<void> {
    const open = this.#lines.get(id) ?? { line: new Line(id, this.#host), users: new Set(), reminder: undefined };
    this.#lines.set(id, open);
    open.users.add(user);
    this.lastUsedMs = this.#host.ports.clock.monotonicMs();
    open.cancelClosing?.();
    return this.#renew(open);
  }

  /** Removes a user of the line. With `isUnfinished`, the current reminder stays in the store, so a sweep finishes the work. */
  leave(id: string, user: unknown, isUnfinished = false): void {
    const open = this.#lines.get(id);
    if (!open?.users.delete(user)) return;
    this.lastUsedMs = this.#host.ports.clock.monotonicMs();
    if (isUnfinished) open.reminder = undefined;
    if (open.users.size > 0 || this.#closed) return;
    open.cancelClosing = this.#host.ports.timers.after(idleMs, () => void this.#forget(open), { keepAlive: false });
  }

  /** Renews the reminders, except for records that are no longer tracked. Call this more often than every five seconds. */
  async renewAll(isTracked: (runId: string) => boolean): Promise<void> {
    for (const [id, { users }] of this.#lines)
      for (const user of users) if (typeof user === "string" && !isTracked(user)) this.leave(id, user, true);
    await Promise.all([...this.#lines.values()].map((open) => open.users.size > 0 && this.#renew(open)));
  }

  /** Deletes the reminders of idle lines. Lines that are still in use keep theirs, so that another process takes over. */
  async close(): Promise<void> {
    this.#closed = true;
    await Promise.all([...this.#lines.values()].map((open) => open.users.size === 0 && this.#forget(open)));
  }

  #renew(open: OpenLine): Promise<void> {
    const { saver, ports } = this.#host;
    const { reminder: earlier } = open;
    const dueMs = ports.clock.wallMs() + reminderDelayMs;
    if (earlier && dueMs - earlier.dueMs < reminderDelayMs / 2) return earlier.stored;
    const write = encodeReminder({ line: open.line.id }, dueMs, ports.ids);
    const reminder = { key: write.key, dueMs, stored: writeDocument(saver, write) };
    open.reminder = reminder;
    reminder.stored.then(
      () => earlier && this.#delete(earlier.key),
      () => {
        if (open.reminder === reminder) open.reminder = undefined;
      },
    );
    return reminder.stored;
  }

  async #forget({ line, reminder, cancelClosing }: OpenLine): Promise<void> {
    cancelClosing?.();
    this.#lines.delete(line.id);
    if (reminder) await this.#delete(reminder.key);
  }

  /** Ignores errors, because a leftover reminder only causes one extra inspection. */
  #delete(key: string): Promise<void> {
    return deleteLineDocument(this.#host.saver, key).catch(() => undefined);
  }
}
