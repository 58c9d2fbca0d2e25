import { invalid } from "../../errors.ts";

/** Options with which a caller avoids the cost of data that it does not need. */
export interface DeliveryOptions {
  /**
   * Set to false to leave the final state, which grows with the thread, out of the result. The status, error and
   * interrupts are still reported, and other callers can still get the state. Default: true.
   */
  readonly output?: boolean | undefined;
  /**
   * Lets tokens of one message that arrive together become a single `messages` event with a longer `delta`. Default:
   * false, unless the run was submitted or first joined with it at the same coordinator.
   */
  readonly mergeTokens?: boolean | undefined;
}

export interface SubscriptionOptions extends DeliveryOptions {
  /** Also delivers early updates, which the subscriber must deduplicate. See `UpdateDeduplicator`. Default: false. */
  readonly earlyUpdates?: boolean | undefined;
  /** Leaves tokens packed, for a subscriber that unpacks them for several readers. Default: false. */
  readonly packedTokens?: boolean | undefined;
}

/** Returns the delivery options that differ from the defaults. Throws `InvalidArgument`. */
export function pickDelivery({ output = true, mergeTokens = false }: DeliveryOptions): DeliveryOptions {
  if (typeof output !== "boolean") throw invalid("output", "must be true or false");
  if (typeof mergeTokens !== "boolean") throw invalid("mergeTokens", "must be true or false");
  return { ...(output ? {} : { output }), ...(mergeTokens ? { mergeTokens } : {}) };
}
