import { expect, test } from "vitest";
import { StateDeltaCodec } from "../../../../src/server/rpc/worker/state-delta-codec.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";

function stateOf(thread: number, length: number): Uint8Array {
  const messages = Array.from({ length }, (_, index) => ({ content: `${thread}.${index}`.padEnd(2_000) }));
  return encodeValue({ step: length, messages });
}

test.each([
  { threads: 3, areRemembered: true },
  { threads: 30, areRemembered: false },
])("$threads interleaved conversations arrive unchanged", ({ threads, areRemembered }) => {
  const [sender, receiver] = [new StateDeltaCodec(), new StateDeltaCodec()];
  for (const length of [100, 101, 99]) {
    for (let thread = 0; thread < threads; thread++) {
      const state = stateOf(thread, length);
      const sent = sender.encode(state);
      expect(sent.length < 3_000).toBe(areRemembered && length !== 100);
      expect(Buffer.compare(receiver.decode(sent), state)).toBe(0);
    }
  }
});

test("a delta without its base is rejected", () => {
  const sender = new StateDeltaCodec();
  sender.encode(stateOf(0, 10));
  expect(() => new StateDeltaCodec().decode(sender.encode(stateOf(0, 11)))).toThrow("does not match");
});
