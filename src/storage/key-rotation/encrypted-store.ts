import { AgentmaticError } from "../../errors.ts";
import { maxThreadsPerMailQuery } from "../../run/store/wait-store-interface.ts";
import { eachItem } from "../../util/each-page.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { type EncryptedStore, encryptedStoreOf } from "../saver-wrappers/transform/content-transform-interface.ts";

export function eachThreadWithMail({ waits }: Saver): AsyncGenerator<string, void> {
  return eachItem((after) =>
    waits.listThreadsWithMail({ limit: maxThreadsPerMailQuery, ...(after !== undefined && { after }) }),
  );
}

/** Throws `FailedPrecondition` unless one zone's saver is encrypted. */
export function requireEncryptedStore(saver: Saver): EncryptedStore {
  const store = encryptedStoreOf(saver);
  if (store) return store;
  throw new AgentmaticError(
    "FailedPrecondition",
    "No encryption keys are configured. Set AGENTMATIC_ENCRYPTION_KEYS to the same list as on the workers.",
  );
}
