/** Encodes stream event payloads. A payload that cannot be serialized must not fail the run. */
import { AgentmaticError, errorValue } from "../../../errors.ts";
import type { LiveEnd, RunEnd } from "../../../run/worker-protocol-types.ts";
import { encodeValue, maxEncodedValueBytes } from "./state-codec.ts";

/** If encoding fails, subscribers receive the error instead of the value. */
export function encodeEventPayload(data: unknown, path = ""): Uint8Array {
  try {
    return encodeValue(data, path);
  } catch (thrown) {
    return encodeValue({ error: errorValue(AgentmaticError.from(thrown)) });
  }
}

/**
 * Encodes a run's result, or returns an empty object if the channels together exceed the message size limit. The
 * recipient then loads the result from the store.
 */
export function encodeOutcome({ values, interrupts }: LiveEnd): Pick<RunEnd, "values" | "interrupts"> {
  try {
    const bytes = encodeValue(values);
    if (interrupts.length === 0) return { values: bytes };
    const encodedInterrupts = encodeValue(interrupts, "", {
      maxBytes: Math.max(1, maxEncodedValueBytes - bytes.length),
    });
    return { values: bytes, interrupts: encodedInterrupts };
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "StateNotSerializable")) return {};
    throw thrown;
  }
}

/** Like `encodeOutcome`, for a caller that does not want the final state. */
export function encodeInterrupts(interrupts: LiveEnd["interrupts"]): Pick<RunEnd, "interrupts" | "outputOmitted"> {
  const { values, ...encoded } = encodeOutcome({ values: {}, interrupts });
  return values ? { ...encoded, outputOmitted: true } : {};
}
