import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { submittedRunId } from "../../run/chain-links.ts";
import type { SignalReceipt } from "../../run/request/signal-request.ts";
import { isEnding } from "../../run/run-record.ts";
import type { Saver } from "../checkpoint/saver.ts";
import type { RunStanding } from "./chain/run-standing.ts";
import { SignalInbox } from "./signal-inbox.ts";

/**
 * Throws `FailedPrecondition` if the run has ended. A sender may repeat the very signal that has ended it, and then gets the
 * returned receipt.
 */
export async function checkSignalRecipient(
  saver: Saver,
  { status, latest }: RunStanding,
  { name, idempotencyKey }: { readonly name: string; readonly idempotencyKey?: string | undefined },
  ports: Ports,
): Promise<SignalReceipt | undefined> {
  if (!isEnding(status)) return undefined;
  const inbox = new SignalInbox(saver, latest.spec.threadId, ports);
  if (idempotencyKey && (await inbox.wasConsumed(name, idempotencyKey, submittedRunId(latest.spec))))
    return { duplicate: true };
  throw new AgentmaticError("FailedPrecondition", "The run has ended, and cannot receive a signal.");
}
