/** The arguments and result of sending a signal to a thread. */
import { invalid } from "../../errors.ts";
import { checkName } from "../ids.ts";
import type { Owned } from "../owner.ts";
import type { Json } from "./json-types.ts";
import type { CallerContext } from "./normalize-run-context.ts";

/** Options for sending a signal to a thread. `user` and `caller` name the sender, for erasure and export. */
export interface SignalOptions extends Owned {
  /** Makes retries safe: a signal with the name and key of one of the thread's last 500 signals is ignored. */
  readonly idempotencyKey?: string | undefined;
}

export interface SignalRequest extends Pick<SignalOptions, "idempotencyKey"> {
  readonly threadId: string;
  /** The only run of the thread that may take the signal. Default: any run, including a later one. */
  readonly runId?: string | undefined;
  readonly name: string;
  /** Default: null. */
  readonly payload?: Json | undefined;
  /** Replaces `payload`, for clients that use the state codec. */
  readonly encoded?: Uint8Array | undefined;
  /** The sender, and a residency rule for the payload, which narrows the thread's rule, as a run's does. */
  readonly context?: Pick<CallerContext, "residency" | keyof Owned>;
}

/** The signal of a submission: its name, and its payload, which defaults to null. */
export type StartSignal<Payload = unknown> = readonly [name: string, payload?: Payload];

/** The result of sending a signal. */
export interface SignalReceipt {
  /** True if the thread had already received this signal, judging by its idempotency key. */
  readonly duplicate: boolean;
}

/** Throws `InvalidArgument` unless a submission with these options can carry the signal. */
export function checkStartSignal(
  signal: unknown,
  { whenBusy = "join", transaction }: { readonly whenBusy?: unknown; readonly transaction?: unknown },
): asserts signal is StartSignal {
  if (!Array.isArray(signal) || signal.length > 2 || typeof signal[0] !== "string")
    throw invalid(
      "signal",
      'must be a name and a payload, such as ["message", text]. To stop a run, call cancel() on its handle',
    );
  checkSignalName(signal[0]);
  if (whenBusy !== "join")
    throw invalid("whenBusy", "cannot be combined with signal, which joins the key's unfinished run");
  if (transaction !== undefined)
    throw invalid(
      "transaction",
      "cannot be combined with signal, which a rollback could not take back. Submit after the commit",
    );
}

/** Throws `InvalidArgument` unless the name is 1 to 256 bytes of text. */
export function checkSignalName(name: string): void {
  if (typeof name !== "string" || name === "") throw invalid("name", "must be a non-empty signal name");
  checkName("name", name);
}
