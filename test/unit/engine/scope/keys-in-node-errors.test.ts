/** A provider may quote its key in an error, which a node passes on to the store and to the run's caller. */
import { afterEach, expect, test, vi } from "vitest";
import { type AgentmaticError, entrypoint, MemorySaver } from "../../../../src/mod.ts";

afterEach(vi.unstubAllEnvs);

async function failWith(thrown: unknown): Promise<{ message: string; stored: string }> {
  const checkpointer = new MemorySaver();
  const graph = entrypoint({ name: "graph1", checkpointer }, () => Promise.reject(thrown));
  const error = await graph.invoke({}, { threadId: "t", runId: "r" }).catch((caught: AgentmaticError) => caught);
  expect(error.cause).toBe(thrown);
  return { message: error.message, stored: JSON.stringify((await checkpointer.getRun("r"))!.state.outcome) };
}

test.each([
  ["k3y-in-env", "No deployment for k3y-in-env", 404],
  ["sk-proj-AbCdEfGh", "Quota of sk-proj-AbCdEfGh exceeded", 429],
  ["AIzaSy0123", "API key not valid: AIzaSy0123", 400],
  ["abc123", "Unknown caller abc123", 401],
  ["t0ken-value", "Rejected header Bearer t0ken-value", 500],
])("removes %s from a node's error and from its causes", async (key, text, status) => {
  vi.stubEnv("VENDOR_API_KEY", "k3y-in-env");
  const quoting = Object.assign(new Error(text), { status });
  const { message, stored } = await failWith(quoting);
  expect(message).toBe(`workflow "graph1": ${text.replace(key, "[redacted]")}`);
  expect(stored).not.toContain(key);
  expect((await failWith(new Error("The call failed", { cause: quoting }))).stored).not.toContain(key);
});

test("leaves other errors as they are", async () => {
  vi.stubEnv("POSTGRES_PASSWORD", "postgres");
  const text = "postgres: order A12345678 of task-00000001 has a duplicate key (sk-learn-model)";
  const { message, stored } = await failWith(Object.assign(new Error(text), { status: 403 }));
  expect(message).toContain(text);
  expect(stored).not.toContain("[redacted]");
});
