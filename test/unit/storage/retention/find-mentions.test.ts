import { expect, test } from "vitest";
import { entrypoint, type InvokeConfig, MemorySaver } from "../../../../src/mod.ts";
import { type ErasureSubject, erase, longTermStore } from "../../../../src/storage/savers.ts";

async function findMentions(subject: ErasureSubject, input: unknown, config: InvokeConfig = {}) {
  const saver = new MemorySaver();
  const echo = entrypoint({ name: "echo", checkpointer: saver }, (value: unknown) => value);
  await echo.invoke(input, { threadId: "t", runId: "r", user: "bob", ...config });
  return (await erase(saver, subject)).mentions;
}

test.each<[name: string, input: unknown, isMention: boolean]>([
  ["ada", "Please ask ada.", true],
  ["ada", "Regards,\nada", true],
  ["ada", "ada@example.com", true],
  ["ada", { votes: { ada: 1 } }, true],
  ["ada", "Canada, adapter, 7730d44d867a05c64ffd4ada", false],
  ["4ada", "0b1c2d3e-0000-4ada-8000-000000000000", false],
  ["0b1c2d3e-0000-4ada-8000-000000000000", "for 0b1c2d3e-0000-4ada-8000-000000000000", true],
  ["1", "hello", false],
  ["42", { customer: 42 }, true],
  ["42", "order 1420", false],
  ["status", "hello", false],
  ["zoë", "zoëlle", false],
  ["田中", "これは田中さんの注文", true],
  ['corp\\a"b', 'ask corp\\a"b', true],
  ["a.b+c", "axbbc", false],
])("erasing %j with %j left: %s", async (user, input, isMention) => {
  expect(await findMentions({ user }, input)).toEqual(isMention ? ["run r"] : []);
});

test.each<[ErasureSubject, InvokeConfig, isMention: boolean]>([
  [{ tenant: "acme", user: "ada" }, { tenant: "acme" }, true],
  [{ tenant: "acme", user: "ada" }, {}, true],
  [{ tenant: "acme", user: "ada" }, { tenant: "globex" }, false],
  [{ tenant: "acme", user: "ada" }, { tenant: "globex", user: "ada", threadId: "ada/chat" }, false],
  [{ tenant: "acme", user: "ada" }, { user: "ada", threadId: "ada/chat" }, false],
  [{ user: "ada" }, { tenant: "globex", user: "ada", threadId: "ada/chat" }, false],
  [{ user: "ada" }, { tenant: "globex" }, true],
])("erasing %j beside a run of %j: %s", async (subject, config, isMention) => {
  expect(await findMentions(subject, "ask ada", config)).toEqual(isMention ? ["run r"] : []);
});

test("lists only the memories of the person's own tenant", async () => {
  const saver = new MemorySaver();
  for (const tenant of ["acme", "globex"]) await longTermStore(saver, { tenant }).put(["team"], "lead", { is: "ada" });
  const { mentions } = await erase(saver, { tenant: "acme", user: "ada" });
  expect(mentions).toEqual([expect.stringMatching(/^item\/acme\//)]);
});
