import { AgentmaticError } from "../../../errors.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { isEncrypted } from "./cipher.ts";

/** Owners cannot be identified without the keys. A store is encrypted as a whole, so checking one run is enough. */
export async function assertDecryptable(saver: Saver, action: "erase" | "export"): Promise<void> {
  const [first] = await saver.listRuns({ limit: 1, strict: false });
  if (!first || !isEncrypted(first.spec.input)) return;
  throw new AgentmaticError(
    "FailedPrecondition",
    `Cannot ${action}: the store is encrypted and no keys were given. Wrap the saver with encrypted(), or set AGENTMATIC_ENCRYPTION_KEYS.`,
  );
}
