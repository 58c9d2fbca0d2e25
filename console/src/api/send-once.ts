/** Makes an action idempotent when the user repeats it after a lost response, even from a dialog that was closed and reopened. */
import { Code, ConnectError } from "@connectrpc/connect";
import { zoned, zoneOf } from "../../../src/run/ids.ts";

type Send<Result> = (isRepeat: boolean) => Promise<Result>;

/** These codes mean that the server refused the request. After any other error, it may have applied the request. */
const refusals = [Code.InvalidArgument, Code.FailedPrecondition, Code.NotFound, Code.AlreadyExists];

const unconfirmed = new Map<string, Promise<Send<unknown>>>();

/**
 * `action` identifies what the user has asked for. `prepare` makes the checks and choices that depend on the server's state, and
 * returns a function that sends an idempotent request. Until the server has accepted or refused that request, an equal action sends
 * it again without `prepare`, whose checks would now see the request's own effect.
 */
export async function sendOnce<Result>(
  action: readonly unknown[],
  prepare: () => Send<Result> | Promise<Send<Result>>,
): Promise<Result> {
  const key = JSON.stringify(action);
  const earlier = unconfirmed.get(key) as Promise<Send<Result>> | undefined;
  const prepared = earlier ?? Promise.resolve(prepare());
  unconfirmed.set(key, prepared);
  let send: Send<Result> | undefined;
  try {
    send = await prepared;
    const result = await send(earlier !== undefined);
    unconfirmed.delete(key);
    return result;
  } catch (error) {
    if (!send || !(error instanceof ConnectError) || refusals.includes(error.code)) unconfirmed.delete(key);
    throw error;
  }
}

/** Returns a random ID in the residency zone of `neighborId`. `randomUUID` would need HTTPS. */
export function randomId(neighborId = ""): string {
  const parts = [...crypto.getRandomValues(new BigUint64Array(2))];
  return zoned(zoneOf(neighborId), parts.map((part) => part.toString(36)).join(""));
}
