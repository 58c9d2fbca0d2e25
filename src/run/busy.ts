import type { ErrorCode } from "../errors.ts";

/**
 * Of a store that may answer the same call later. One that took too long may even have done it; one whose password or
 * privileges are being changed refuses one call and serves the next, by which the run would be ended for good.
 */
export const busy: readonly ErrorCode[] = [
  "Unavailable",
  "ResourceExhausted",
  "DeadlineExceeded",
  "Unauthenticated",
  "PermissionDenied",
];
