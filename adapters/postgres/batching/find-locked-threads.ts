import { AgentmaticError } from "../../../src/errors.ts";
import { textArray } from "../sql/array-literals.ts";
import type { StoreContext } from "../store-context.ts";

/** After a statement timeout, finds which of its threads are locked by another transaction. Never throws. */
export async function findLockedThreads(
  store: StoreContext,
  threadIds: readonly string[],
  thrown: unknown,
): Promise<ReadonlySet<string>> {
  const locked = new Set(AgentmaticError.is(thrown, "DeadlineExceeded") ? threadIds : []);
  if (locked.size === 0) return locked;
  try {
    const free = await store.client.run(store.statements.unlocked, [textArray(threadIds)], {
      urgent: true,
      connectionRetries: 0,
    });
    for (const [threadId] of free) locked.delete(String(threadId));
    return locked;
  } catch {
    return new Set();
  }
}
