import type { Mail } from "../../../src/run/store/thread-claim-types.ts";
import type { Reply } from "../connection/transport-interface.ts";
import { decodeBytes } from "./bytes-as-text.ts";

/** Decodes the result of the Lua function `readMessages`. */
export function decodeMail(reply: Reply): Mail {
  const [seen, messages] = reply as readonly [string, readonly (readonly [key: string, data: string])[]];
  return { seen: Number(seen), messages: messages.map(([key, data]) => ({ key, data: decodeBytes(data) })) };
}
