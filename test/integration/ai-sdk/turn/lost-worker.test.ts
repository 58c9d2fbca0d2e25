/** A reader that cannot reconnect, such as a server's own code, gets the whole answer although a worker is lost in the middle of a step. */
import { expect, it, vi } from "vitest";
import { streamText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { mockModel, say } from "../durable/mock-model.ts";
import { armedFault, startCluster } from "./deploy-turn.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);

/** The model starts with "Half", and after the loss with `secondStart`. */
async function read(
  method: "toUIMessageStreamResponse" | "toTextStreamResponse",
  secondStart: string,
): Promise<string> {
  const fault = armedFault();
  let text = "";
  const lose = async () => {
    await until(() => text.includes("Half"), { what: "the first words" }).then(fault.arm);
    return [];
  };
  const model = mockModel(() => (model.requests.length === 1 ? [say("Half"), lose] : [say(secondStart), say("done")]));
  const { answer } = await startCluster(() => streamText({ model, prompt: "Go" })[method](), fault);
  for await (const piece of (await answer({})).body!.pipeThrough(new TextDecoderStream())) text += piece;
  return text;
}

const outline = (events: string) =>
  [...events.matchAll(/"delta":"(\w+)"|"type":"(start|finish|error|\w+-step)"/g)].map(
    ([, delta, type]) => delta ?? type,
  );

it.each([
  ["continues a step that starts as before", "Half", ["Half"]],
  ["replaces a step that differs", "Other", ["Half", "reset-step", "Other"]],
])("a UI stream %s", async (_what, secondStart, start) => {
  const chunks = outline(await read("toUIMessageStreamResponse", secondStart));
  expect(chunks).toEqual(["start", "start-step", ...start, "done", "finish-step", "finish"]);
});

it("any other body continues if it starts as before, and is never spliced with another answer", async () => {
  expect(await read("toTextStreamResponse", "Half")).toBe("Halfdone");
  await expect(read("toTextStreamResponse", "Other")).rejects.toEqual(errorWith("Unavailable"));
});
