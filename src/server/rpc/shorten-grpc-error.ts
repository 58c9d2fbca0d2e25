/**
 * gRPC sends an error in HTTP trailers, of which many clients and proxies accept only 8 KiB. Beyond their limit they reset the
 * stream, so the caller takes a refusal for an outage. Connect and gRPC-web send errors in the body, and keep the whole message.
 */
import { ConnectError } from "@connectrpc/connect";
import type { UniversalServerResponse } from "@connectrpc/connect/protocol";
import { findTrailerError, setTrailerStatus } from "@connectrpc/connect/protocol-grpc";
import { RunErrorSchema } from "./gen/agentmatic/v1/run_pb.ts";

/** The trailers hold a message once percent-encoded and twice in base64, so at most 5.4 kB, beside 2 kB of `details`. */
const maxMessageBytes = 950;

/** Works on the response, because Connect also raises errors that quote the request before any handler or interceptor runs. */
export function withShortGrpcError(response: UniversalServerResponse): UniversalServerResponse {
  const { trailer } = response;
  if (!trailer) return response;
  return {
    ...response,
    // Connect fills in the trailers when the body ends, and its adapter reads them only then.
    get trailer() {
      shortenError(trailer);
      return trailer;
    },
  };
}

function shortenError(trailer: Headers): void {
  const error = findTrailerError(trailer);
  if (!error) return;
  const message = shorten(error.rawMessage);
  if (message === error.rawMessage) return;
  const details = error
    .findDetails(RunErrorSchema)
    .map(({ code }) => ({ desc: RunErrorSchema, value: { code, message } }));
  setTrailerStatus(trailer, new ConnectError(message, error.code, undefined, details));
}

function shorten(text: string): string {
  const { read } = new TextEncoder().encodeInto(text, new Uint8Array(maxMessageBytes));
  return read === text.length ? text : `${text.slice(0, read)}…`;
}
