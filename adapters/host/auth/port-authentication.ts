/** Builds a listening port's authentication from a token file, a JWT identity provider, or both. */

import { statSync } from "node:fs";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Logger } from "../../../src/ports.ts";
import { parseTokens, tokenAccess } from "../../../src/run/auth/bearer-tokens.ts";
import { type Access, readBearerToken } from "../../../src/run/auth/grant.ts";
import { readTextFile } from "../config/read-text-file.ts";
import { type JwtOptions, jwtAccess } from "./jwt.ts";

/** Authenticates against a file in the `parseTokens` format, reloading it when it changes. Throws `InvalidArgument`. */
export function tokenFileAccess(path: string, logger: Logger): Access {
  let loadedVersion = fileVersion(path);
  let access = readTokens(path);
  return (headers) => {
    const currentVersion = fileVersion(path);
    if (currentVersion !== loadedVersion) {
      // A partly written file will change again, which triggers another reload.
      loadedVersion = currentVersion;
      try {
        access = readTokens(path);
      } catch (thrown) {
        const error = AgentmaticError.from(thrown).message;
        logger.log("error", "Failed to reload the token file; the previous tokens remain valid", { error });
      }
    }
    return access(headers);
  };
}

function readTokens(path: string): Access {
  return tokenAccess(parseTokens(readTextFile(path, "tokens"), path));
}

/** Returns a value that changes whenever the file does, or "" if the file is missing. */
function fileVersion(path: string): string {
  const stats = statSync(path, { throwIfNoEntry: false });
  return stats ? `${stats.mtimeMs} ${stats.size} ${stats.ino}` : "";
}

/** Combines both methods: a token with two dots is verified as a JWT, and any other is looked up in the token file. */
export function createAccess(options: { tokens?: string; jwt?: JwtOptions; logger: Logger }): Access | undefined {
  const { tokens, jwt, logger } = options;
  const fileAccess = tokens === undefined ? undefined : tokenFileAccess(tokens, logger);
  const providerAccess = jwt && jwtAccess(jwt);
  if (!fileAccess || !providerAccess) return fileAccess ?? providerAccess;
  return (headers) =>
    /^[^.]+\.[^.]+\.[^.]+$/.test(readBearerToken(headers)) ? providerAccess(headers) : fileAccess(headers);
}
