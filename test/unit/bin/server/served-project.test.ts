import { join } from "node:path";
import { getLogger } from "@langchain/langgraph-sdk/logging";
import { afterEach, describe, expect, it, vi } from "vitest";
import { loadEnvFiles } from "../../../../bin/loader/env-files.ts";
import { accessPolicy } from "../../../../bin/server/access-policy.ts";
import { loadApiOptions, openProject, type ServedProject } from "../../../../bin/server/served-project.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import type { Access } from "../../../../src/run/auth/grant.ts";
import { createProject } from "../../../support/project.ts";

const graph = new StateGraph({ n: Annotation<number>() })
  .addNode("a", () => ({}))
  .addEdge(START, "a")
  .compile({ name: "agent" });

function open(settings: object, files: Record<string, string> = {}): ServedProject {
  const json = JSON.stringify({ graphs: { agent: "./agent.ts:graph" }, ...settings });
  return openProject(join(createProject({ "langgraph.json": json, ...files }), "langgraph.json"));
}

const errorAt = (key: string) => expect.objectContaining({ code: "InvalidArgument", details: { key } });

afterEach(() => {
  vi.unstubAllEnvs();
  vi.restoreAllMocks();
});

describe("langgraph.json", () => {
  it.each([
    ["graphs", { graphs: {} }],
    ["graphs.a", { graphs: { a: "./agent.py:graph" } }],
    ["auth", { auth: "./auth.ts:auth" }],
    ["auth.path", { auth: { path: "" } }],
    ["auth.file", { auth: { file: "./auth.ts:auth" } }],
    ["authentication", { authentication: { path: "./auth.ts:auth" } }],
    ["encryption", { encryption: { path: "./keys.ts:keys" } }],
    ["http.app", { http: { app: "./app.py:app" } }],
    ["http.mount_prefix", { http: { mount_prefix: "/:id" } }],
    ["checkpointer.ttl.default_ttl", { checkpointer: { ttl: { default_ttl: -1 } } }],
    ["http.disable_webhooks", { http: { disable_webhooks: true } }],
    ["http.disable_store", { http: { disable_store: "true" } }],
    ["http.cors.allow_origins", { http: { cors: { allow_origins: "https://app.example" } } }],
    ["store.index.embed", { store: { index: { embed: "acme:model" } } }],
  ])("rejects an invalid or unsafe %s", (key, settings) => {
    expect(() => open(settings)).toThrow(errorAt(key));
  });

  it("warns about other unsupported keys and a missing env file", () => {
    const warn = vi.spyOn(console, "error").mockImplementation(() => {});
    open({ $schema: "x", ui: {}, checkpointer: { ttl: {}, serde: {} }, env: ".env.absent" });
    expect(warn.mock.calls.flat()).toEqual(
      [" ui ", "checkpointer.serde", ".env.absent"].map((key) => expect.stringContaining(key)),
    );
  });

  it("reads TTLs in minutes, and both spellings of the header lists", () => {
    const ttl = { default_ttl: 2, sweep_interval_minutes: 1 };
    const http = { configurable_headers: { include: ["x-*"], excludes: ["x-key"] } };
    expect(open({ store: { ttl }, checkpointer: { ttl }, http }).config).toMatchObject({
      storeTtl: { ttlMs: 120_000, refreshOnRead: true },
      threadTtl: { ttlMs: 120_000, strategy: "delete" },
      configurableHeaders: { includes: ["x-*"], excludes: ["x-key"] },
      unsupported: [],
    });
  });

  it("lets a graph module use the SDK's logger", async () => {
    const written = vi.spyOn(console, "error").mockImplementation(() => {});
    await loadApiOptions(open({}), () => getLogger().error("Loading", { step: 1 }) && { graph });
    expect(written.mock.calls.flat()).toEqual([expect.stringContaining("Loading { step: 1 }")]);
  });

  it("ranks env above ./.env and below the real environment", () => {
    vi.stubEnv("FROM_SHELL", "shell");
    vi.stubEnv("FROM_FILE", undefined);
    const cwd = process.cwd();
    process.chdir(createProject({ ".env": "FROM_SHELL=default\nFROM_FILE=default" }));
    loadEnvFiles();
    process.chdir(cwd);
    open({ env: ".env.production" }, { ".env.production": "FROM_SHELL=project\nFROM_FILE=project" });
    expect([process.env.FROM_SHELL, process.env.FROM_FILE]).toEqual(["shell", "project"]);
  });

  it("configures the API's graphs, CORS, routes and embeddings", async () => {
    const cors = { allow_origins: ["https://app.example"] };
    const project = open({
      graphs: { agent: { path: "./agent.ts" } },
      http: { cors, disable_meta: true },
      store: { index: { embed: "./embed.ts:embed", dims: 1, fields: ["text"] } },
    });
    const embed = (texts: string[]) => texts.map((text) => [text.length]);
    const options = await loadApiOptions(project, () => ({ default: graph, embed }));
    expect(options).toMatchObject({ graphs: [graph], cors, disable: ["meta"], storeIndex: { fields: ["text"] } });
    expect(await options.storeIndex!.embed(["tea"], "query")).toEqual([[3]]);
  });

  it("builds OpenAI embeddings from the project's own package", async () => {
    const source =
      "exports.OpenAIEmbeddings = class { constructor({ model }) { this.embedDocuments = () => [[model.length]]; } }";
    const project = open(
      { store: { index: { embed: "openai:small" } } },
      { "node_modules/@langchain/openai/index.js": source },
    );
    const { storeIndex } = await loadApiOptions(project, () => ({ graph }));
    expect(await storeIndex!.embed(["tea"], "document")).toEqual([[5]]);
  });

  it.each([
    ["auth.path", { auth: { path: "./auth.ts:missing" } }],
    ["auth.path", { auth: { path: "./auth.ts:nothing" } }],
    ["graphs.renamed", { graphs: { renamed: "./agent.ts:graph" } }],
  ])("names %s if its export is wrong", async (key, settings) => {
    const exports = { graph, nothing: Promise.resolve(undefined) };
    await expect(loadApiOptions(open(settings), () => exports)).rejects.toEqual(errorAt(key));
  });
});

describe("the server's access policy", () => {
  const listen = "0.0.0.0:9095";
  const access = () => ({ subject: "app", actions: [] });

  it("requires authentication or an explicit opt-out beyond loopback, and allows no origins there", () => {
    const config = undefined;
    expect(() => accessPolicy({ listen, config })).toThrow(expect.objectContaining({ code: "FailedPrecondition" }));
    expect(accessPolicy({ listen, config, access }).langGraphApi).toEqual({ access });
    expect(accessPolicy({ listen, config, allowUnauthenticated: true }).langGraphApi).toEqual({ access: "open" });
  });

  it.each([{ auth: { path: "./auth.ts:auth" } }, { http: { disable_store: true } }])(
    "closes the runs API to callers without tokens for %j",
    (json) => {
      const settings = { listen, config: open(json).config, allowUnauthenticated: true };
      const call = () => (accessPolicy(settings).runsApi.access as Access)(new Headers());
      expect(call).toThrow(expect.objectContaining({ code: "Unauthenticated" }));
      expect(accessPolicy({ ...settings, access }).runsApi.access).toBe(access);
    },
  );

  it("accepts only local host names and origins on an open loopback port", () => {
    const { runsApi, langGraphApi } = accessPolicy({ listen: "127.0.0.1:9095", config: undefined });
    expect([runsApi.hosts, langGraphApi.hosts]).toEqual(["loopback", "loopback"]);
    const origins = ["http://localhost:3000", "http://localhost.example", "https://app.example"];
    expect(origins.filter((origin) => origin.match(langGraphApi.cors!.allow_origin_regex!))).toEqual([origins[0]]);
  });
});
