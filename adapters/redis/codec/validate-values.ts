/** Rejects strings that the Redis saver cannot store unchanged. */
import { invalid } from "../../../src/errors.ts";
import type { Claimer } from "../../../src/run/store/thread-claim-types.ts";

/**
 * Throws `InvalidArgument` for a NUL, which separates key parts, or an unpaired surrogate, which UTF-8 cannot encode.
 */
export function checkText(field: string, text: string): void {
  if (text.includes("\0")) throw invalid(field, "must not contain a NUL character");
  if (!text.isWellFormed()) throw invalid(field, "must not contain an unpaired surrogate");
}

/** @throws `InvalidArgument` if the nonce is empty or either field cannot be stored. */
export function checkClaimer({ owner, nonce }: Claimer): void {
  if (nonce === "") throw invalid("nonce", "must not be empty");
  checkText("nonce", nonce);
  checkText("owner", owner);
}
