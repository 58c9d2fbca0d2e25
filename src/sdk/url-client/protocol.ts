/**
 * What the URL client and its server share. A call is `POST {clientApiPath}/{call}` with a `CallBody` in the state codec.
 *
 * A graph's call responds with server-sent events, each a `Frame` in tagged JSON. `chat` responds with what the browser
 * should get, and reports errors to the backend in `errorEvent`s. A rejected call has the runs API's error response.
 */
import type { ErrorValue } from "../../errors.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import type { RunCallName } from "../run-handle/open-run.ts";

export const clientApiPath = "/agentmatic.client.v1";

export type CallName =
  | "describe"
  | "invoke"
  | "stream"
  | "cancel"
  | "getState"
  | "getStateHistory"
  | "updateState"
  | "signal"
  | "chat"
  | "turn"
  | "submit"
  | RunCallName;

export interface CallBody {
  readonly graph: string;
  readonly version?: string | undefined;
  /** The residency rules of the calling process, and of the run whose code makes the call. */
  readonly within: readonly ResidencyRule[];
  /** The thread, the owner and the other options of the run. */
  readonly config: object;
  /** The call's other arguments. */
  readonly args: Readonly<Record<string, unknown>>;
}

/** A response has any number of values, and then its end or an error. */
export type Frame = { readonly value: unknown } | { readonly end: true } | { readonly error: ErrorValue };

/** Starts an event whose data is an `ErrorValue` that only the backend may see. */
export const errorEvent = "server-error";

/** The fields of a `Command`, which the state codec does not accept as a class instance. */
export interface PlainCommand {
  readonly update?: unknown;
  readonly resume?: unknown;
  readonly graph?: string | undefined;
  readonly goto: readonly (string | { readonly node: string; readonly args: unknown; readonly timeout?: object })[];
}

export type PlainInput = { readonly command: PlainCommand } | { readonly value: unknown };
