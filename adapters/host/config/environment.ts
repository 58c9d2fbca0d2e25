/** Reads environment variables without importing `node:process`, which browsers and edge runtimes lack. */
import { checkSettingIsReadable } from "../../../src/util/optional-runtime-apis.ts";
import { variableNames } from "./setting-names.ts";

export type Env = Readonly<Record<string, string | undefined>>;

interface WithProcess {
  readonly process?: { readonly env?: Env };
}

/**
 * Returns a live view of the environment, or an empty one if there is no process. Values are trimmed: CRLF env files
 * and secrets created with `echo` leave line endings and byte order marks in them.
 *
 * @throws `FailedPrecondition` if Deno hides any setting. Every app, worker and command calls this as it starts.
 */
export function environment(): Env {
  for (const name of [...variableNames, "OTEL_*"]) checkSettingIsReadable(name);
  // A proxy reads only the variables in use, so Deno needs no permission for the others.
  return new Proxy((globalThis as WithProcess).process?.env ?? {}, {
    get(env, name) {
      if (typeof name === "string") checkSettingIsReadable(name);
      const value: unknown = Reflect.get(env, name);
      return typeof value === "string" ? value.trim() : value;
    },
  });
}

/**
 * Splits a list, ignoring empty items. By default commas, semicolons and whitespace all separate, which suits names and
 * addresses.
 */
export function splitList(text: string, separator: RegExp = /[\s,;]/): string[] {
  return text
    .split(separator)
    .map(trimQuotes)
    .filter((item) => item !== "");
}

/** `docker --env-file` and Kubernetes keep the quotes around a list or its items. Word processors curl them. */
export function trimQuotes(text: string): string {
  return text.replace(/^[\s"'`“”‘’]+|[\s"'`“”‘’]+$/g, "");
}
