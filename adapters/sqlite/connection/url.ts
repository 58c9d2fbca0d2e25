/** Parses the `sqlite:` URL and the related environment variables. */
import { invalid } from "../../../src/errors.ts";
import { unquote } from "../../host/config/unquote-setting.ts";

export interface SqliteUrl {
  path: string;
  zone?: string;
  region?: string;
}

const expectedFormat = `must look like "sqlite:./file.db" or "sqlite:///folder/file.db?region=eu-west-1&zone=eu"`;

/** Throws `InvalidArgument` for a malformed URL. */
export function parseUrl(url: string): SqliteUrl {
  const match = /^sqlite:(\/\/)?([^?#]+)(?:\?([^#]*))?$/.exec(unquote(url));
  if (!match) throw invalid("store", expectedFormat);
  const [, authority, rawPath = "", query = ""] = match;
  if (authority && !rawPath.startsWith("/"))
    throw invalid("store", `must not include a host; it ${expectedFormat}`, "has-host");
  const location: SqliteUrl = { path: decodePath(rawPath) };
  for (const [name, value] of new URLSearchParams(query)) {
    if (name !== "zone" && name !== "region")
      throw invalid("store", `has the unknown parameter "${name}". Use region or zone.`);
    location[name] = value;
  }
  return location;
}

export function fromEnvironment(env: Readonly<Record<string, string | undefined>>): SqliteUrl {
  const path = env.AGENTMATIC_SQLITE_PATH;
  if (path) return { path: unquote(path) };
  const store = env.AGENTMATIC_STORE;
  if (store) return parseUrl(store);
  throw invalid(
    "AGENTMATIC_SQLITE_PATH",
    "is not set. Set it to a file path, or set AGENTMATIC_STORE to a sqlite: URL.",
  );
}

function decodePath(raw: string): string {
  try {
    const path = decodeURIComponent(raw);
    // Drop the slash before a Windows drive letter, as in sqlite:///C:/data/file.db.
    return /^\/[A-Za-z]:[\\/]/.test(path) ? path.slice(1) : path;
  } catch {
    throw invalid("store", "has a % that is not followed by two hexadecimal digits");
  }
}
