/** Compares the channels and the messages reducer with those of LangGraph.js on random supersteps. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import fc from "fast-check";
import { beforeAll, describe, expect, test } from "vitest";
import { absent, type Channel } from "../../../../src/engine/graph/state/channels.ts";
import {
  messagesReducer,
  REMOVE_ALL_MESSAGES,
  RemoveMessage,
} from "../../../../src/engine/graph/state/messages-channel.ts";
import {
  anyValue,
  barrier,
  ephemeral,
  topic,
  untracked,
} from "../../../../src/engine/graph/state/specialized-channels.ts";
import { requirePackages } from "../../../support/tools.ts";

interface LangGraphChannel {
  update(values: readonly unknown[]): boolean;
  get(): unknown;
  isAvailable(): boolean;
}

// biome-ignore lint/suspicious/noExplicitAny: the channels under test have different value types
type AnyChannel = Channel<any, any>;

// biome-ignore lint/suspicious/noExplicitAny: the module is loaded dynamically, without types
let langGraph: any;
// biome-ignore lint/suspicious/noExplicitAny: the module is loaded dynamically, without types
let messages: any;

beforeAll(async () => {
  const folder = join(requirePackages("langgraph"), "@langchain");
  const load = (...path: string[]) => import(pathToFileURL(join(folder, ...path)).href);
  langGraph = {
    ...(await load("langgraph", "dist", "channels", "index.js")),
    ...(await load("langgraph", "dist", "channels", "untracked_value.js")),
    ...(await load("langgraph", "dist", "index.js")),
  };
  messages = await load("core", "dist", "messages", "index.js");
});

/** Generates the writes of each superstep. An empty list is a superstep that does not write to the channel. */
const supersteps = (value: fc.Arbitrary<unknown>) => fc.array(fc.array(value, { maxLength: 3 }), { maxLength: 8 });

function runChannel({ fold, rest, initial }: AnyChannel, writes: readonly (readonly unknown[])[]): unknown[] {
  let value: unknown = initial ? initial() : absent;
  return writes.map((updates) => {
    try {
      if (updates.length > 0) value = fold!(value, updates);
      else if (value !== absent && rest) value = rest(value);
      return value === absent ? "absent" : value;
    } catch {
      return "rejected";
    }
  });
}

function runLangGraphChannel(channel: LangGraphChannel, writes: readonly (readonly unknown[])[]): unknown[] {
  return writes.map((updates) => {
    try {
      channel.update(updates);
      return channel.isAvailable() ? structuredClone(channel.get()) : "absent";
    } catch {
      return "rejected";
    }
  });
}

describe("channels", () => {
  const number = fc.integer({ min: 0, max: 4 });
  const oneOrMore = fc.oneof(number, fc.array(number, { maxLength: 3 }));
  const cases: readonly [string, () => AnyChannel, () => LangGraphChannel, fc.Arbitrary<unknown>][] = [
    ["ephemeral", () => ephemeral(), () => new langGraph.EphemeralValue(), number],
    ["ephemeral, unguarded", () => ephemeral({ guard: false }), () => new langGraph.EphemeralValue(false), number],
    ["anyValue", () => anyValue(), () => new langGraph.AnyValue(), number],
    ["untracked", () => untracked(), () => new langGraph.UntrackedValueChannel(), number],
    [
      "untracked, unguarded, with a default",
      () => untracked({ guard: false, default: () => 3 }),
      () => new langGraph.UntrackedValueChannel({ guard: false, initialValueFactory: () => 3 }),
      number,
    ],
    ["topic", () => topic(), () => new langGraph.Topic(), oneOrMore],
    [
      "topic, accumulating",
      () => topic({ accumulate: true }),
      () => new langGraph.Topic({ accumulate: true }),
      oneOrMore,
    ],
    [
      "topic, accumulating and unique",
      () => topic({ accumulate: true, unique: true }),
      () => new langGraph.Topic({ accumulate: true, unique: true }),
      oneOrMore,
    ],
  ];
  test.each(cases)("%s matches LangGraph.js", (_name, mine, createReference, value) => {
    fc.assert(
      fc.property(supersteps(value), (writes) => {
        expect(runChannel(mine(), writes)).toEqual(runLangGraphChannel(createReference(), writes));
      }),
      { numRuns: 300 },
    );
  });

  test("barrier is complete when NamedBarrierValue is available", () => {
    const name = fc.constantFrom("a", "b", "c");
    fc.assert(
      fc.property(supersteps(name), (writes) => {
        const channel = barrier(["a", "b", "c"]);
        const reference = new langGraph.NamedBarrierValue(new Set(["a", "b", "c"]));
        const mine = runChannel(channel, writes);
        writes.forEach((updates, index) => {
          // LangGraph's engine consumes a complete barrier before the next superstep.
          if (reference.isAvailable()) reference.consume();
          reference.update(updates);
          const seen = mine[index];
          expect(Array.isArray(seen) && seen.length === 3).toBe(reference.isAvailable());
        });
      }),
      { numRuns: 300 },
    );
  });
});

describe("messages", () => {
  const id = fc.constantFrom("a", "b", "c", "d");
  type Entry = { readonly id: string; readonly text: string } | { readonly remove: string };
  const entry: fc.Arbitrary<Entry> = fc.oneof(
    { weight: 6, arbitrary: fc.record({ id, text: fc.string({ maxLength: 2 }) }) },
    { weight: 2, arbitrary: id.map((remove) => ({ remove })) },
    { weight: 1, arbitrary: fc.constant({ remove: REMOVE_ALL_MESSAGES }) },
  );

  test("both reducers produce the same conversation", () => {
    fc.assert(
      fc.property(fc.array(fc.array(entry, { maxLength: 4 }), { maxLength: 8 }), (updates) => {
        let mine: readonly { id: string; text: string }[] = [];
        // biome-ignore lint/suspicious/noExplicitAny: the other library's messages
        let other: readonly any[] = [];
        for (const update of updates) {
          // After a remove-all, LangGraph.js keeps the rest of the update verbatim, including duplicate IDs and
          // removals.
          if (!isPlainAfterAll(update)) continue;
          const actual = attempt(() =>
            messagesReducer(
              mine,
              update.map((item) => ("remove" in item ? new RemoveMessage({ id: item.remove }) : item)),
            ),
          );
          const expected = attempt(() =>
            langGraph.messagesStateReducer(
              other,
              update.map((item) =>
                "remove" in item
                  ? new messages.RemoveMessage({ id: item.remove })
                  : new messages.HumanMessage({ id: item.id, content: item.text }),
              ),
            ),
          );
          expect(actual === undefined).toBe(expected === undefined);
          if (actual === undefined || expected === undefined) continue;
          mine = actual;
          other = expected;
          expect(mine).toEqual(other.map((message) => ({ id: message.id, text: message.content })));
        }
      }),
      { numRuns: 500 },
    );
  });

  function isPlainAfterAll(update: readonly Entry[]): boolean {
    const index = update.findLastIndex((item) => "remove" in item && item.remove === REMOVE_ALL_MESSAGES);
    if (index < 0) return true;
    const ids = update.slice(index + 1).map((item) => ("remove" in item ? undefined : item.id));
    return !ids.includes(undefined) && new Set(ids).size === ids.length;
  }

  function attempt<T>(work: () => T): T | undefined {
    try {
      return work();
    } catch {
      return undefined;
    }
  }
});
