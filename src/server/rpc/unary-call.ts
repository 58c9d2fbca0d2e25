import { fromConnectError } from "./conversion/errors.ts";

/** Makes a unary call and converts failures to `AgentmaticError`, using the signal's reason if the caller aborted. */
export async function unaryCall<Response>(
  signal: AbortSignal | undefined,
  send: (options: { signal?: AbortSignal }) => Promise<Response>,
): Promise<Response> {
  try {
    return await send(signal ? { signal } : {});
  } catch (thrown) {
    throw fromConnectError(thrown, signal?.aborted ? signal : undefined);
  }
}

/** Turns a call into an API method that takes a request and an optional signal. */
export function unaryMethod<Request, Response>(
  send: (request: Request, options: { signal?: AbortSignal }) => Promise<Response>,
): (request: Request, signal?: AbortSignal) => Promise<Response> {
  return (request, signal) => unaryCall(signal, (options) => send({ ...request }, options));
}
