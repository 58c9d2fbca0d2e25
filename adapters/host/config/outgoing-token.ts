/** Reads the tokens that this process presents to others. */

import { invalid } from "../../../src/errors.ts";
import type { Env } from "./environment.ts";
import { readTextFile } from "./read-text-file.ts";
import { redactIfSecret } from "./redact-error-values.ts";

/**
 * Returns the bearer token for outgoing calls, if there is one. The file takes precedence over the variable. Throws `InvalidArgument`.
 */
export function outgoingTokenFrom(env: Env): string | (() => string) | undefined {
  const path = env.AGENTMATIC_TOKEN_FILE;
  return path ? rotatingToken("AGENTMATIC_TOKEN_FILE", path) : env.AGENTMATIC_TOKEN || undefined;
}

/**
 * Returns a function that rereads a token's file on each call. While the file is being replaced, it returns the previous
 * token. Throws `InvalidArgument`, naming `field`, if the file holds no token at the start. With `mayStartEmpty`, the function
 * returns "" until an empty file is filled.
 */
export function rotatingToken(
  field: string,
  path: string,
  { mayStartEmpty = false }: { readonly mayStartEmpty?: boolean } = {},
): () => string {
  const first = readSingleToken(path, field);
  if (first === undefined || (first === "" && !mayStartEmpty))
    throw invalid(field, `${redactIfSecret(path)} must be a readable file that holds one token and nothing else`);
  let token = first;
  return () => {
    try {
      token = readSingleToken(path, field) || token;
    } catch {
      // The file is being replaced.
    }
    return token;
  };
}

function readSingleToken(path: string, field: string): string | undefined {
  return /^\S*$/.exec(readTextFile(path, field).trim())?.[0];
}
