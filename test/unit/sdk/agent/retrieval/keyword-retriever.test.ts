/** Checks BM25 against a reference implementation and against general ranking properties. */
import fc from "fast-check";
import { expect, test } from "vitest";
import { keywordRetriever } from "../../../../../src/sdk/agent/retrieval/keyword-retriever.ts";
import type { RetrievedDocument } from "../../../../../src/sdk/agent/retrieval/retriever-interface.ts";
import { invalidField, type Mention } from "../../../../support/error-matchers.ts";

const { signal } = new AbortController();
const word = fc.constantFrom("a", "b", "c", "d", "e", "f", "g", "h");
const text = fc.array(word, { maxLength: 12 }).map((words) => words.join(" "));
const corpus = fc.array(text, { minLength: 1, maxLength: 12 });

const documentsOf = (texts: readonly string[]): RetrievedDocument[] =>
  texts.map((content, index) => ({ id: String(index), text: content }));

function rank(texts: readonly string[], query: string, limit = 100): readonly RetrievedDocument[] {
  return keywordRetriever(documentsOf(texts)).retrieve(query, { limit, signal }) as readonly RetrievedDocument[];
}

const scoresOf = (texts: readonly string[], query: string): Map<string, number> =>
  new Map(rank(texts, query).map(({ id, score }) => [id, score!]));

function check<T extends [unknown, ...unknown[]]>(property: fc.IProperty<T>): void {
  fc.assert(property, { numRuns: 300 });
}

/** Scores one document directly from the BM25 formula, without an index. */
function referenceScore(texts: readonly string[], query: string, position: number, k1 = 1.2, b = 0.75): number {
  const split = texts.map((content) => content.split(" ").filter((token) => token !== ""));
  const mean = split.reduce((sum, words) => sum + words.length, 0) / split.length;
  const matching = split[position]!;
  let score = 0;
  for (const term of new Set(query.split(" ").filter((token) => token !== ""))) {
    const count = matching.filter((token) => token === term).length;
    if (count === 0) continue;
    const n = split.filter((words) => words.includes(term)).length;
    const weight = Math.log(1 + (split.length - n + 0.5) / (n + 0.5));
    score += (weight * (count * (k1 + 1))) / (count + k1 * (1 - b + (b * matching.length) / mean));
  }
  return score;
}

test("matches the reference scores and sorts by score", () => {
  check(
    fc.property(corpus, text, (texts, query) => {
      const found = rank(texts, query);
      const expected = texts.map((_one, position) => referenceScore(texts, query, position));
      expect(found).toHaveLength(expected.filter((score) => score > 0).length);
      for (const { id, score } of found) expect(score).toBeCloseTo(expected[Number(id)]!, 9);
      for (let position = 1; position < found.length; position++)
        expect(found[position - 1]!.score!).toBeGreaterThanOrEqual(found[position]!.score!);
    }),
  );
});

test("returns a prefix of the same ranking for a smaller limit", () => {
  check(
    fc.property(corpus, text, fc.integer({ min: 0, max: 12 }), (texts, query, limit) => {
      expect(rank(texts, query, limit)).toEqual(rank(texts, query).slice(0, limit));
    }),
  );
});

test("ignores document order and repeated query terms", () => {
  check(
    fc.property(corpus, text, (texts, query) => {
      const forwards = scoresOf(texts, query);
      const backwards = scoresOf([...texts].reverse(), `${query} ${query}`);
      for (const [id, score] of forwards) {
        expect(backwards.get(String(texts.length - 1 - Number(id)))).toBeCloseTo(score, 9);
      }
      expect(backwards.size).toBe(forwards.size);
    }),
  );
});

test("ranks a document higher for more matches and lower for more length", () => {
  const count = fc.integer({ min: 1, max: 10 });
  check(
    fc.property(count, count, count, corpus, (hits, misses, more, others) => {
      const textWith = (matching: number, other: number) =>
        [...Array(matching).fill("x"), ...Array(other).fill("y")].join(" ");
      const [poor, rich, long] = [
        textWith(hits, misses + more),
        textWith(hits + more, misses),
        textWith(hits, misses + more + 1),
      ];
      const scores = scoresOf([poor, rich, long, ...others], "x");
      expect(scores.get("1")!).toBeGreaterThan(scores.get("0")!);
      expect(scores.get("2")!).toBeLessThan(scores.get("0")!);
    }),
  );
});

test("gives rarer terms more weight", () => {
  check(
    fc.property(fc.integer({ min: 1, max: 20 }), corpus, (times, others) => {
      const scores = scoresOf(["rare z", "usual z", ...Array(times).fill("usual"), ...others], "rare usual");
      expect(scores.get("0")!).toBeGreaterThan(scores.get("1")!);
    }),
  );
});

test("ignores case, accents and punctuation", () => {
  const texts = ["Čeština, café!", "ΑΘΗΝΑ 東京", "nothing"];
  expect(rank(texts, "CAFE").map(({ id }) => id)).toEqual(["0"]);
  expect(rank(texts, "αθηνα").map(({ id }) => id)).toEqual(["1"]);
  expect(rank(texts, "(東京)").map(({ id }) => id)).toEqual(["1"]);
  expect(rank(texts, "constructor __proto__")).toEqual([]);
  expect(rank([], "x")).toEqual([]);
});

test("keeps document metadata and accepts a custom tokenizer", () => {
  const document = { id: "1", text: "ab", metadata: { page: 3 } };
  const letters = keywordRetriever([document], { words: (given) => [...given] });
  expect(letters.retrieve("b", { limit: 1, signal })).toEqual([{ ...document, score: expect.any(Number) }]);
});

test("rejects invalid documents and options and names the field", () => {
  const expectInvalid = (make: () => unknown, field: string, ...mentions: Mention[]) =>
    expect(make).toThrow(invalidField(field, ...mentions));
  expectInvalid(
    () =>
      keywordRetriever([
        { id: "1", text: "" },
        { id: "1", text: "" },
      ]),
    "documents[1].id",
    '"1"',
  );
  expectInvalid(() => keywordRetriever([{ id: "", text: "" }]), "retriever: documents[0].id");
  expectInvalid(() => keywordRetriever([{ id: "1" } as never]), "retriever: documents[0].text");
  expectInvalid(() => keywordRetriever([], { k1: -1 }), "k1");
  expectInvalid(() => keywordRetriever([], { b: 2 }), "b");
  expectInvalid(() => keywordRetriever([], { words: 1 as never }), "words");
});
