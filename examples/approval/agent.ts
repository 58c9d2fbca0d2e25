/** The agent: one tool that searches, and two that spend money and need approval. */

import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { Agent, tool } from "agentmatic";
import { z } from "zod";
import { Journal } from "./journal.ts";
import { readSetting } from "./setting.ts";

const setting = readSetting();
const journal = new Journal(setting.journal);
const provider = createOpenAICompatible({ name: "model", baseURL: setting.modelUrl });
const fares: Readonly<Record<string, number>> = { Oslo: 120, Bergen: 95 };

const search = tool({
  name: "search_flights",
  description: "The cheapest fare to a city",
  input: z.object({ city: z.string() }),
  execute: async ({ city }, { idempotencyUuid, signal }) => {
    const entry = { process: setting.process, tool: "search_flights", about: city, key: idempotencyUuid };
    journal.add({ ...entry, event: "started" });
    if (city === setting.hangingCity) await aborted(signal);
    journal.add({ ...entry, event: "finished" });
    return { city, fare: fares[city] ?? null };
  },
});

const booking = (options: { name: string; description: string; approvalTimeoutMs?: number }) =>
  tool({
    ...options,
    input: z.object({ city: z.string(), fare: z.number().max(500) }),
    approval: true,
    execute: ({ city, fare }, { idempotencyUuid }) => {
      const entry = { process: setting.process, tool: options.name, about: city, key: idempotencyUuid };
      journal.add({ ...entry, event: "started" });
      // A real tool would pass the idempotency key to the booking service, which books once per key.
      journal.add({ ...entry, event: "finished" });
      return `booked ${city} for ${fare}`;
    },
  });

// A real deadline would be hours or days. It is stored, so no process has to stay up for it.
const book = booking({
  name: "book_flight",
  description: "Books a flight if the traveller approves",
  approvalTimeoutMs: 3_000,
});
const escalate = booking({ name: "escalate_booking", description: "Books a flight if a manager approves" });

export const travel = Agent.builder("travel")
  .llm(provider("travel-model"))
  .tools([search, book, escalate])
  .system("You book the cheapest flight. If the traveller does not answer in time, escalate.")
  .maxSteps(10)
  .build();

function aborted(signal: AbortSignal): Promise<never> {
  return new Promise((_resolve, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
}
