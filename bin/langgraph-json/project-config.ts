/** Reads and validates langgraph.json, without running any of the project's code. */

import { dirname, resolve } from "node:path";
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { isObject } from "../../src/run/request/field-validators.ts";
import { maxTtlMs, type ThreadTtl } from "../../src/run/store/thread-record.ts";
import type { ConfigurableHeaders } from "../../src/server/langgraph-api/request/configurable-headers.ts";
import type { StoreTtl } from "../../src/storage/long-term-store/long-term-store.ts";
import { locateJsonError } from "../settings/locate-json-error.ts";
import { findUnsupportedKeys, routeGroups, type UnsupportedKey } from "./unsupported-keys.ts";

type Section = Readonly<Record<string, unknown>>;

/** A parsed `"./file.ts:export"`. */
export interface ExportRef {
  /** The key that holds the reference, for error messages. */
  readonly key: string;
  /** An absolute path or a package name. */
  readonly module: string;
  readonly name: string;
}

export interface IndexConfig {
  readonly embed: ExportRef;
  /** Set if `embed` is a provider's class, which is constructed with this model. */
  readonly model?: string;
  readonly fields: string[] | undefined;
  readonly region: string | undefined;
}

export interface ProjectConfig {
  readonly path: string;
  readonly graphs: Readonly<Record<string, ExportRef>>;
  /** The absolute path of an env file, or the variables themselves. */
  readonly env: string | Readonly<Record<string, string>>;
  readonly auth: ExportRef | undefined;
  readonly cors: Section | undefined;
  readonly disabledRoutes: (typeof routeGroups)[number][];
  readonly index: IndexConfig | undefined;
  readonly app: ExportRef | undefined;
  readonly configurableHeaders: ConfigurableHeaders;
  /** A path such as `/my/api`, or "". */
  readonly mountPrefix: string;
  readonly storeTtl?: StoreTtl | undefined;
  readonly threadTtl: ThreadTtl | undefined;
  readonly unsupported: readonly UnsupportedKey[];
}

export interface ImageSettings {
  readonly nodeVersion: string | undefined;
  readonly dockerfileLines: readonly string[];
}

/** The file may have any name, such as langgraph.staging.json. */
export function isProjectConfig(path: string): boolean {
  return path.endsWith(".json");
}

/** @throws `InvalidArgument`, with the offending key in `details.key`. */
export function readProjectConfig(file: string): ProjectConfig {
  const path = resolve(file);
  const folder = dirname(path);
  const json = toSection("the top level", readJson(path));
  const graphs = Object.entries(toSection("graphs", json.graphs)).map(([name, spec]) => [
    name,
    parseExportRef(`graphs.${name}`, isObject(spec) ? spec.path : spec, folder),
  ]);
  if (graphs.length === 0) throw configError("graphs", 'must name a graph, as in { "agent": "./agent.ts:graph" }');
  const auth = toSection("auth", json.auth);
  const http = toSection("http", json.http);
  return {
    path,
    graphs: Object.fromEntries(graphs),
    env: parseEnv(json.env, folder),
    auth: "path" in auth ? parseExportRef("auth.path", auth.path, folder) : undefined,
    cors: http.cors === undefined ? undefined : parseCors(toSection("http.cors", http.cors)),
    disabledRoutes: routeGroups.filter((group) => toFlag(`http.disable_${group}`, http[`disable_${group}`])),
    index: parseIndex(toSection("store.index", toSection("store", json.store).index), folder),
    app: http.app ? parseExportRef("http.app", http.app, folder) : undefined,
    configurableHeaders: parseHeaders(http.configurable_headers),
    mountPrefix: parseMountPrefix(http.mount_prefix ?? ""),
    storeTtl: parseStoreTtl(toSection("store", json.store).ttl),
    threadTtl: parseThreadTtl(toSection("checkpointer", json.checkpointer).ttl),
    unsupported: findUnsupportedKeys(json),
  };
}

/** Reads the keys that only `build` uses, so that a mistake in them does not stop a server. */
export function readImageSettings(path: string): ImageSettings {
  const json = toSection("the top level", readJson(path));
  const nodeVersion = json.node_version?.toString();
  if (nodeVersion !== undefined && !/^\d+(\.\d+){0,2}$/.test(nodeVersion))
    throw configError("node_version", 'must be a version number, such as "24"');
  return { nodeVersion, dockerfileLines: toStrings("dockerfile_lines", json.dockerfile_lines ?? undefined) ?? [] };
}

export function configError(key: string, problem: string): AgentmaticError {
  return new AgentmaticError("InvalidArgument", `langgraph.json: ${key} ${problem}`, { details: { key } });
}

function readJson(path: string): unknown {
  const text = readTextFile(path, "langgraph.json");
  try {
    return JSON.parse(text);
  } catch {
    throw configError(path, `is not valid JSON at ${locateJsonError(text)}`);
  }
}

function parseExportRef(key: string, spec: unknown, folder: string): ExportRef {
  const [, file, name] = (typeof spec === "string" && /^(.+?)(?::([^:/\\]*))?$/.exec(spec)) || [];
  if (file === undefined) throw configError(key, 'must have the form "./file.ts:export"');
  if (/\.py[dix]?$/.test(file)) throw configError(key, `is ${file}, but only JavaScript and TypeScript are supported`);
  return { key, module: resolve(folder, file), name: name || "default" };
}

function parseEnv(env: unknown, folder: string): ProjectConfig["env"] {
  if (typeof env === "string") return resolve(folder, env);
  // A list names variables to inherit, and every variable is inherited anyway.
  if (Array.isArray(env)) return {};
  const variables = Object.entries(toSection("env", env)).filter(([, value]) => value !== null);
  return Object.fromEntries(
    variables.map(([name, value]) => [name, typeof value === "string" ? value : JSON.stringify(value)]),
  );
}

function parseCors(cors: Section): Section {
  for (const name of ["allow_origins", "allow_methods", "allow_headers", "expose_headers"])
    toStrings(`http.cors.${name}`, cors[name]);
  toFlag("http.cors.allow_credentials", cors.allow_credentials);
  return cors;
}

function parseIndex({ embed, fields, region }: Section, folder: string): IndexConfig | undefined {
  if (embed === undefined) return undefined;
  if (region !== undefined && typeof region !== "string") throw configError("store.index.region", "must be a string");
  const key = "store.index.embed";
  const settings = { fields: toStrings("store.index.fields", fields), region };
  const [, provider, model] = /^([\w-]{2,}):(.+)$/.exec(String(embed)) ?? [];
  if (model === undefined) return { ...settings, embed: parseExportRef(key, embed, folder) };
  if (provider !== "openai")
    throw configError(key, `has the unknown provider "${provider}"; export its Embeddings as "./file.ts:export"`);
  return { ...settings, model, embed: { key, module: "@langchain/openai", name: "OpenAIEmbeddings" } };
}

function parseHeaders(value: unknown): ConfigurableHeaders {
  const key = "http.configurable_headers";
  const section = toSection(key, value);
  // LangGraph accepts both spellings.
  const read = (name: string) => toStrings(`${key}.${name}s`, section[`${name}s`] ?? section[name] ?? undefined);
  return { includes: read("include"), excludes: read("exclude") };
}

function parseMountPrefix(prefix: unknown): string {
  if (typeof prefix === "string" && /^(\/\w[\w.-]*)*\/?$/.test(prefix)) return prefix.replace(/\/$/, "");
  throw configError("http.mount_prefix", 'must be a path such as "/api"');
}

function parseStoreTtl(value: unknown): StoreTtl | undefined {
  if (!value) return undefined;
  const { default_ttl, refresh_on_read } = toSection("store.ttl", value);
  return {
    ttlMs: minutesToMs("store.ttl.default_ttl", default_ttl),
    refreshOnRead: toFlag("store.ttl.refresh_on_read", refresh_on_read ?? true),
  };
}

function parseThreadTtl(value: unknown): ThreadTtl | undefined {
  const { default_ttl, strategy = "delete" } = toSection("checkpointer.ttl", value);
  if (strategy !== "delete" && strategy !== "keep_latest")
    throw configError("checkpointer.ttl.strategy", 'must be "delete" or "keep_latest"');
  const ttlMs = minutesToMs("checkpointer.ttl.default_ttl", default_ttl);
  return ttlMs === undefined ? undefined : { strategy, ttlMs };
}

function minutesToMs(key: string, minutes: unknown): number | undefined {
  if (minutes === undefined || minutes === null) return undefined;
  if (typeof minutes === "number" && minutes > 0) return Math.min(maxTtlMs, Math.ceil(minutes * 60_000));
  throw configError(key, "must be a positive number of minutes");
}

function toSection(key: string, value: unknown): Section {
  if (value === undefined || value === null) return {};
  if (isObject(value)) return value;
  throw configError(key, "must be an object");
}

function toStrings(key: string, value: unknown): string[] | undefined {
  if (value === undefined || (Array.isArray(value) && value.every((item) => typeof item === "string"))) return value;
  throw configError(key, "must be a list of strings");
}

function toFlag(key: string, value: unknown = false): boolean {
  if (typeof value === "boolean") return value;
  throw configError(key, "must be true or false");
}
