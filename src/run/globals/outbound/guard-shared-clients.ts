/**
 * Installs the checks that attribute requests to runs where clients share connections or queues between runs. Only pinned
 * processes and runs with a residency rule need them, so this module is loaded on demand.
 */

import { isLangChainLoaded } from "../langchain/langchain-presence.ts";
import { guardHttp2 } from "./guard-http2.ts";
import { guardLangChain } from "./guard-langchain.ts";
import { guardNodeHttp } from "./guard-node-http.ts";
import { guardSocketWrites } from "./guard-socket-writes.ts";
import { guardUndici } from "./guard-undici.ts";
import { warnOfUnpatchedUndici } from "./keep-undici-context.ts";

export async function guardSharedClients(isGuardOn: boolean): Promise<void> {
  guardUndici();
  if (isGuardOn) {
    warnOfUnpatchedUndici();
    guardNodeHttp();
    guardHttp2();
    guardSocketWrites();
  }
  await guardLangChain(isLangChainLoaded());
}
