/** Converts a run spec to and from JSON. Stores keep the binary input separately. */
import type { RunSpec } from "../../../run/run-record.ts";
import { fromBase64, toBase64 } from "./base64.ts";

type Stored = Omit<RunSpec, "input" | "settings"> & { readonly settings?: string };

export function runSpecToJson({ input: _input, settings, ...rest }: RunSpec): Stored {
  return settings ? { ...rest, settings: toBase64(settings) } : rest;
}

export function runSpecFromJson(json: unknown, input: Uint8Array): RunSpec {
  const { settings, ...rest } = json as Stored;
  return settings === undefined ? { ...rest, input } : { ...rest, input, settings: fromBase64(settings) };
}
