import { expect, test, vi } from "vitest";
import { AgentmaticError, MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { SignalInbox } from "../../../../src/storage/waits/signal-inbox.ts";

test.each([undefined, "key"])("a signal whose stored write is reported as a conflict is new (key: %s)", async (key) => {
  const store = new MemorySaver();
  const putDocument = store.putDocument.bind(store);
  vi.spyOn(store, "putDocument").mockImplementationOnce(async (put) => {
    await putDocument(put);
    throw new AgentmaticError("Conflict", "The client repeated the write");
  });
  const inbox = new SignalInbox(store, "t", systemPorts);
  expect(await inbox.append("paid", 1, key)).toBe(true);
  expect(await inbox.list()).toHaveLength(1);
  expect(await inbox.append("paid", 1, key)).toBe(key === undefined);
});
