/** A native agent that says each word once the working directory has a file of that name. */
import { existsSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { createReactAgent } from "../../../../src/mod.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";

// The scripted model streams eight characters at a time.
const llm = scriptedModel(["word-01 word-02 word-03 word-04 word-05"]);
const doStream = llm.doStream.bind(llm);
llm.doStream = async (call) => {
  const gate = new TransformStream({
    async transform(part, parts) {
      while (part.delta && !existsSync(part.delta.trim())) await setTimeout(20);
      parts.enqueue(part);
    },
  });
  return { stream: (await doStream(call)).stream.pipeThrough(gate) };
};

export const counter = createReactAgent({ name: "counter", llm });
