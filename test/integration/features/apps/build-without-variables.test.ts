/** The manual's top-level calls, as `next build` evaluates them: without the deployment's variables. */
import { afterEach, expect, it, vi } from "vitest";
import { ClusterConfig, parseTokens, runsFetch, tokenAccess } from "../../../../adapters/cluster/mod.ts";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { connect, connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { chatHandler, connectDurable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { encrypted, KeyRing } from "../../../../src/storage/savers.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";

const unset = undefined as unknown as string;

function startBuild(): void {
  vi.stubEnv("NEXT_PHASE", "phase-production-build");
  for (const name of Object.keys(process.env)) if (/^(DATABASE_URL|PG.*)$/.test(name)) vi.stubEnv(name, undefined);
}

afterEach(() => void vi.unstubAllEnvs());

it.each<[string, () => unknown]>([
  ["connect", async () => chatHandler(await connect("support", { url: unset }), { authorize: () => true })],
  ["connectGraph", () => connectGraph("support", { url: "" })],
  ["connectDurable", () => connectDurable("support", { url: unset })],
  ["parseTokens", () => tokenAccess(parseTokens(unset))],
  ["tokenAccess", () => tokenAccess(parseTokens(`staff ${unset} read,run`))],
  ["KeyRing.parse", () => KeyRing.parse("")],
])("%s accepts a missing value only during a build", async (_, call) => {
  await expect((async () => await call())()).rejects.toThrow();
  startBuild();
  expect(await call()).toBeDefined();
});

it("an encrypted store is set up and served, and fails when it is read", async () => {
  startBuild();
  const store = PostgresSaver.fromEnv();
  const saver = encrypted(store, { keys: KeyRing.parse("") });
  await saver.setup();
  const config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: ["127.0.0.1:1"],
    webhooks: { secret: "" },
  });
  expect(runsFetch(config.coordinator(saver), { access: "open" })).toBeTypeOf("function");
  await expect(store.head("t")).rejects.toEqual(errorWith("InvalidArgument"));
  await config.close();
  await saver.close();
});

it("a page that uses a missing value gets its error", async () => {
  startBuild();
  const fetch = vi.fn();
  const agent = await connect("support", { url: unset, fetch });
  await expect(agent.invoke("Hi", { threadId: "t" })).rejects.toEqual(invalidField("url"));
  const access = tokenAccess(parseTokens(`staff ${unset} read,run`));
  expect(() => access(new Headers({ authorization: "Bearer undefined" }))).toThrow(invalidField("tokens[0]"));
  expect(KeyRing.parse("").ids).toEqual([]);
  expect(fetch).not.toHaveBeenCalled();
});
