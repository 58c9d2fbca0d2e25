/** Finds the keys of langgraph.json that have no effect here, and decides which of them are safe to ignore. */
import { isObject } from "../../src/run/request/field-validators.ts";

export interface UnsupportedKey {
  readonly key: string;
  /** Ignoring such a key could expose data, so it is a startup error. */
  readonly affectsSecurity: boolean;
  readonly advice: string | undefined;
}

/** The routes that `http.disable_*` can switch off. */
export const routeGroups = ["assistants", "threads", "runs", "store", "meta"] as const;

/** These keys switch off features that this server does not have. */
const absentFeatures = ["disable_mcp", "disable_a2a", "disable_ui"];

/** `build` applies the first two, and derives what the others say from the project. */
const imageKeys = ["node_version", "dockerfile_lines", "dependencies", "image_distro"];

const supportedBySection: ReadonlyMap<string, readonly string[]> = new Map([
  ["", ["$schema", "graphs", "env", "auth", "http", "store", ...imageKeys]],
  ["auth", ["path", "disable_studio_auth"]],
  ["http", ["cors", ...routeGroups.map((group) => `disable_${group}`), ...absentFeatures]],
  [
    "http.cors",
    [
      "allow_origins",
      "allow_origin_regex",
      "allow_methods",
      "allow_headers",
      "allow_credentials",
      "expose_headers",
      "max_age",
    ],
  ],
  ["store", ["index"]],
  ["store.index", ["embed", "dims", "fields", "region"]],
]);

/** Also matches misspelt or misplaced keys, such as `authentication` or a top-level `cors`. */
const securityKeyPattern = /^(auth(?!ors?$)|http|cors|encrypt|secur|tls|webhooks)/i;
const harmlessKeys = ["auth.openapi", "auth.cache", "http.mount_prefix", "http.logging_headers"];

const adviceByKey: ReadonlyMap<string, string> = new Map([
  ["http.app", "to keep custom routes and middleware, mount langGraphFetch in your own server"],
  ["http.mount_prefix", "the API is served under /langgraph"],
  ["encryption", "set AGENTMATIC_ENCRYPTION_KEYS instead"],
  ["webhooks", "set AGENTMATIC_WEBHOOK_SECRET and AGENTMATIC_WEBHOOK_HOSTS instead"],
  ["checkpointer", "use --store and --thread-ttl instead"],
  ["store.ttl", "items expire only if they are written with a TTL"],
  ["ui", "bundle generative UI components with your front end"],
]);

export function findUnsupportedKeys(json: unknown, section = ""): UnsupportedKey[] {
  const supported = supportedBySection.get(section);
  if (!supported || !isObject(json)) return [];
  return Object.entries(json).flatMap(([name, value]) => {
    const key = section === "" ? name : `${section}.${name}`;
    if (supported.includes(name)) return findUnsupportedKeys(value, key);
    if (value === null || (value === false && name.startsWith("disable_"))) return [];
    const affectsSecurity = securityKeyPattern.test(key) && !harmlessKeys.includes(key);
    return [{ key, affectsSecurity, advice: adviceByKey.get(key) }];
  });
}
