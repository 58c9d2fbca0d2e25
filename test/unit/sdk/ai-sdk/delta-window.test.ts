import { AsyncLocalStorage } from "node:async_hooks";
import { expect, test } from "vitest";
import { systemPorts } from "../../../../src/ports.ts";
import { DeltaWindow } from "../../../../src/sdk/ai-sdk/durable/recording/delta-window.ts";
import { StreamedResponse } from "../../../../src/sdk/ai-sdk/durable/recording/streamed-response.ts";
import { compactEvents } from "../../../../src/sdk/ai-sdk/turn/execution/ui-segments.ts";
import { virtualPorts } from "../../../../src/testing/virtual-clock.ts";

const text = (delta: string, id = "0") => ({ type: "text-delta", id, delta }) as const;
const thought = (delta: string, item: string) =>
  ({ type: "reasoning-delta", id: "0", delta, providerMetadata: { mock: { item } } }) as const;

function openWindow(windowMs: number) {
  const [ports, sent] = [virtualPorts(), [] as string[]];
  const window = new DeltaWindow({ ports, windowMs: () => windowMs }, (part) => {
    sent.push("delta" in part ? part.delta : part.type);
  });
  return { ports, sent, window };
}

test("the first delta with text is sent at once, and later ones when the window ends", async () => {
  const { ports, sent, window } = openWindow(50);
  for (const delta of ["", "a", "b", "c"]) window.add(text(delta));
  expect(sent).toEqual(["", "a"]);
  await ports.advance(50);
  expect([sent, ports.clock.pending]).toEqual([["", "a", "bc"], 0]);
});

test.each([
  ["another part", 50, [text("a"), text("b"), { type: "text-end", id: "0" } as const], ["a", "b", "text-end"]],
  ["another text", 50, [text("a"), text("b"), text("c", "1")], ["a", "b", "c"]],
  ["other metadata", 50, [..."abc"].map((each) => thought(each, "x")).concat(thought("d", "y")), ["a", "bc", "d"]],
  ["the size limit", 50, [text("a"), text("b".repeat(20_000))], ["a", "b".repeat(20_000)]],
  ["a window of 0", 0, [text("a"), text("b"), text("c")], ["a", "b", "c"]],
])("nothing stays held after %s", (_what, windowMs, parts, expected) => {
  const { ports, sent, window } = openWindow(windowMs);
  for (const part of parts) window.add(part);
  expect([sent, ports.clock.pending]).toEqual([expected, 0]);
});

test("held deltas are sent in the async context of their own response", async () => {
  const runs = new AsyncLocalStorage<string>();
  const contextOfHeldDelta = () =>
    new Promise((resolve) => {
      const options = { ports: systemPorts, windowMs: () => 5 };
      const window = new DeltaWindow(
        options,
        (part) => "delta" in part && part.delta === "b" && resolve(runs.getStore()),
      );
      for (const delta of "ab") window.add(text(delta));
    });
  expect(await Promise.all(["x", "y"].map((run) => runs.run(run, contextOfHeldDelta)))).toEqual(["x", "y"]);
});

test("a broken response passes on all that it has read, and repeated metadata is stored once", async () => {
  const parts = [thought("a", "x"), thought("b", "x"), thought("c", "x"), thought("", "signed"), text("d"), text("e")];
  const response = new StreamedResponse(new Set(), 0, { ports: virtualPorts(), windowMs: () => 50 });
  const source = new ReadableStream({
    start(controller) {
      for (const part of parts) controller.enqueue(part);
      controller.close();
    },
  });
  const read = response.read(source, undefined, () => undefined, Boolean);
  await expect(read).rejects.toMatchObject({ code: "Unavailable" });
  response.end();
  const reader = response.stream.getReader();
  for (const delta of ["a", "bc", "", "d", "e"]) expect((await reader.read()).value).toMatchObject({ delta });
  expect(response.parts).toEqual([thought("abc", "x"), thought("", "signed"), text("de")]);
  expect(compactEvents(parts)).toBe(response.parts.map((part) => `data: ${JSON.stringify(part)}\n\n`).join(""));
});
