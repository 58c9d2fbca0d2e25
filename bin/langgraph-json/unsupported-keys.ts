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
  ["", ["$schema", "graphs", "env", "auth", "http", "store", "checkpointer", ...imageKeys]],
  ["auth", ["path", "disable_studio_auth"]],
  [
    "http",
    [
      "app",
      "configurable_headers",
      "cors",
      "mount_prefix",
      ...routeGroups.map((group) => `disable_${group}`),
      ...absentFeatures,
    ],
  ],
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
  ["http.configurable_headers", ["includes", "excludes", "include", "exclude"]],
  ["checkpointer", ["ttl"]],
  ["checkpointer.ttl", ["strategy", "default_ttl", "sweep_interval_minutes", "sweep_limit"]],
  ["store", ["index", "ttl"]],
  ["store.ttl", ["default_ttl", "refresh_on_read", "sweep_interval_minutes"]],
  ["store.index", ["embed", "dims", "fields", "region"]],
]);

/** Also matches misspelt or misplaced keys, such as `authentication` or a top-level `cors`. */
const securityKeyPattern = /^(auth(?!ors?$)|http|cors|encrypt|secur|tls|webhooks)/i;
const harmlessKeys = [
  "auth.openapi",
  "auth.cache",
  "http.enable_custom_route_auth",
  "http.middleware_order",
  "http.logging_headers",
];

const adviceByKey: ReadonlyMap<string, string> = new Map([
  ["http.enable_custom_route_auth", "custom routes are always authenticated"],
  ["http.middleware_order", "authentication always comes first"],
  ["encryption", "set AGENTMATIC_ENCRYPTION_KEYS instead"],
  ["webhooks", "set AGENTMATIC_WEBHOOK_SECRET and AGENTMATIC_WEBHOOK_HOSTS instead"],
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
