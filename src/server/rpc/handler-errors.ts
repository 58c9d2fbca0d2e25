/** Converts errors in RPC handlers for the client, and reports unexpected ones on the server. */
import { ConnectError } from "@connectrpc/connect";
import { AgentmaticError } from "../../errors.ts";
import { toConnectError } from "./conversion/errors.ts";

export type ErrorMapper = (thrown: unknown) => ConnectError;

/** `onError` receives unexpected errors, which clients see only as "internal error". */
export function createErrorMapper(onError?: (error: unknown) => void): ErrorMapper {
  return (thrown) => {
    if (!AgentmaticError.is(thrown) && !(thrown instanceof ConnectError)) onError?.(thrown);
    return toConnectError(thrown);
  };
}

/**
 * Maps the errors of a streaming handler. Errors that the transport throws into the stream, such as a client
 * disconnect, are not server faults and pass through unreported.
 */
export async function* mapStreamErrors<Message>(
  handler: () => AsyncIterable<Message>,
  mapError: ErrorMapper,
): AsyncGenerator<Message, void, undefined> {
  let sending = false;
  try {
    for await (const message of handler()) {
      sending = true;
      yield message;
      sending = false;
    }
  } catch (thrown) {
    throw sending ? thrown : mapError(thrown);
  }
}
