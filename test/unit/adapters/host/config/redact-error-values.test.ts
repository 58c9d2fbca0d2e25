import { expect, it } from "vitest";
import { redactArgs, redactIfSecret } from "../../../../../adapters/host/config/redact-error-values.ts";

it.each([
  ...["x", "lst", "./graphs.ts", "/etc/agentmatic/tokens", "../certs/tls.key", "worker-1.agents.internal:9090"],
  "src/agents/graphs.ts",
])("keeps %s", (value) => {
  expect(redactIfSecret(value)).toBe(value);
});

it.each([
  "postgres://me:hunter2@db/agents",
  "q3VvY2gtYmlyZHM0123456789",
  "0f35013701aa319f32e0100d0f350137",
  "/9j4AAQSkZJRgABAQAAAQABAAD/2wBD+AAA=",
  "eyJhbGciOiJIUzI1NiJ9abcdefghijklm.eyJzdWIiOiIxMjM0NTY3ODkwIn0abcdefgh.dozjgNryP4J3jVmNHl0w5N_XgL0n3I9PlFUP0THsR8U",
  "me@mail.example.org:9090",
])("redacts %s", (value) => {
  expect(redactIfSecret(value)).toBe("…");
});

it("redacts only the secret arguments in a message", () => {
  const args = ["--stor=postgres://me:hunter2@db/agents", "--slots", "many", "--listen"];
  const message = "unknown option '--stor=postgres://me:hunter2@db/agents', --slots many";
  expect(redactArgs(message, args)).toBe("unknown option '--stor=…', --slots many");
});
