/** Calls LangGraph's deserializer on stored data, which may be corrupt. */
import { AgentmaticError } from "../../../src/errors.ts";
import { jsonNestingDepth } from "../../../src/run/request/measure-json.ts";

/** Tolerates invalid UTF-8, as LangGraph's serializer does. */
const lenientDecoder = new TextDecoder();

/** Deeper JSON would overflow the serializer's stack with an error that the caller cannot catch. */
const maxJsonDepth = 2_000;

/** @throws `DataLoss` if the value is nested too deeply or the serializer cannot read it. */
export async function deserializeValue(
  serde: { loadsTyped(type: string, data: string | Uint8Array): unknown },
  [type, data]: readonly [type: string, data: string | Uint8Array],
  what: string,
): Promise<unknown> {
  const text = type === "json" && typeof data !== "string" ? lenientDecoder.decode(data) : data;
  if (typeof text === "string" && jsonNestingDepth(text) > maxJsonDepth) {
    throw new AgentmaticError("DataLoss", `Cannot read ${what}: it is nested deeper than ${maxJsonDepth} levels.`);
  }
  try {
    return await serde.loadsTyped(type, text);
  } catch (cause) {
    throw new AgentmaticError(
      "DataLoss",
      `Cannot deserialize ${what}. Check that serde matches the serializer that wrote it.`,
      { cause },
    );
  }
}
