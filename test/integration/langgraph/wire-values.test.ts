/**
 * LangGraph's serializer passes `lc` objects to LangChain's loader. Input must not reach secrets or modules that way.
 */
import { afterEach, expect, test, vi } from "vitest";
import { fromPlainData } from "../../../adapters/langgraph/hosted-graph/values/wire-values.ts";

const serializedConstructor = (id: readonly string[], kwargs: object) => ({ lc: 1, type: "constructor", id, kwargs });
const message = (content: unknown) =>
  serializedConstructor(["langchain_core", "messages", "HumanMessage"], { content });

afterEach(() => vi.unstubAllEnvs());

test("revives messages but does not resolve secrets from the environment", async () => {
  vi.stubEnv("MODEL_KEY", "of the worker");
  expect(await fromPlainData(message("hello"))).toMatchObject({ content: "hello" });
  const secret = { lc: 1, type: "secret", id: ["MODEL_KEY"] };
  expect(await fromPlainData(secret)).toEqual(secret);
  await expect(fromPlainData(message(secret))).rejects.toMatchObject({ code: "DataLoss" });
});

test("does not load a module named in the input", async () => {
  await expect(fromPlainData(serializedConstructor(["node:events", "EventEmitter"], {}))).rejects.toMatchObject({
    code: "DataLoss",
  });
});
