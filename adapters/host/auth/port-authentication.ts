/** Builds a listening port's authentication from a token file, a JWT identity provider, or both. */

import { statSync } from "node:fs";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import type { Logger } from "../../../src/ports.ts";
import { parseTokens, type Token, tokenAccess } from "../../../src/run/auth/bearer-tokens.ts";
import { type Access, readBearerToken } from "../../../src/run/auth/grant.ts";
import { readTextFile } from "../config/read-text-file.ts";
import { type JwtOptions, jwtAccess } from "./jwt.ts";

/**
 * Authenticates against a file in the `parseTokens` format, reloading it when it changes. The file may become empty later, which
 * revokes its last token.
 *
 * @throws `InvalidArgument` if the file is invalid, or has no token while `mayBeEmpty` is false.
 */
export function tokenFileAccess(path: string, logger: Logger, mayBeEmpty = false): Access {
  let loadedVersion = fileVersion(path);
  const tokens = readTokens(path);
  if (tokens.length === 0 && !mayBeEmpty)
    throw invalid("tokens", `${path} has no token; add a line such as "app TOKEN read,run"`);
  let access = tokenAccess(tokens);
  return (headers) => {
    const currentVersion = fileVersion(path);
    if (currentVersion !== loadedVersion) {
      // A partly written file will change again, which triggers another reload.
      loadedVersion = currentVersion;
      try {
        access = tokenAccess(readTokens(path));
      } catch (thrown) {
        const error = AgentmaticError.from(thrown).message;
        logger.log("error", "Failed to reload the token file; the previous tokens remain valid", { error });
      }
    }
    return access(headers);
  };
}

function readTokens(path: string): Token[] {
  return parseTokens(readTextFile(path, "tokens"), path);
}

/** Returns a value that changes whenever the file does, or "" if the file is missing. */
function fileVersion(path: string): string {
  const stats = statSync(path, { throwIfNoEntry: false });
  return stats ? `${stats.mtimeMs} ${stats.size} ${stats.ino}` : "";
}

/** Combines both methods: a token with two dots is verified as a JWT, and any other is looked up in the token file. */
export function createAccess(options: { tokens?: string; jwt?: JwtOptions; logger: Logger }): Access | undefined {
  const { tokens, jwt, logger } = options;
  const fileAccess = tokens === undefined ? undefined : tokenFileAccess(tokens, logger, jwt !== undefined);
  const providerAccess = jwt && jwtAccess(jwt);
  if (!fileAccess || !providerAccess) return fileAccess ?? providerAccess;
  return (headers) =>
    /^[^.]+\.[^.]+\.[^.]+$/.test(readBearerToken(headers)) ? providerAccess(headers) : fileAccess(headers);
}
