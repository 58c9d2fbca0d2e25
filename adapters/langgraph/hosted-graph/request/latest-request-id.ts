import type { RuntimeContext } from "../../../../src/engine/scope/runtime-context.ts";
import { noteOf } from "../../../../src/run/run-record.ts";

/** Returns the ID of the submission or resume that an attempt works on, also after a hand-off or a retry. */
export function latestRequestId({ request, claim }: RuntimeContext): string {
  return (request.source === "wake-up" && noteOf(claim.record.state).resumed?.id) || request.id;
}
