// Every storage rule of the protocol must have a test that cites it.
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { displayTitle, saverCases, title } from "../../../src/testing/mod.ts";

const forEverySaver = ["P1", "P2", "P3", "P4", "P5", "P6", "P7", "P8", "P9", "P10", "P11", "P12"];
const forOneStore = { postgres: ["P17", "P18", "P19"], sqlite: ["P20"], redis: ["P21"], s3: ["P22", "P23"] };

test("every rule that applies to all savers has a conformance case", () => {
  const covered = new Set<string>(saverCases.flatMap(({ rules }) => rules));
  expect(forEverySaver.filter((rule) => !covered.has(rule))).toEqual([]);
});

test.each(Object.entries(forOneStore))("every %s-specific rule appears in a test title", (store, rules) => {
  const files = readdirSync(import.meta.dirname, { recursive: true, encoding: "utf8" }).filter(
    (name) => name.startsWith(store) && name.endsWith(".test.ts"),
  );
  const texts = files.map((name) => readFileSync(join(import.meta.dirname, name), "utf8"));
  const names = texts.flatMap((text) =>
    [...text.matchAll(/\b(?:test|describe|onLinux)\(\s*"([^"]*)"/g)].map(([, name]) => name!),
  );
  expect(rules.filter((rule) => !names.some((name) => name.split(/\W/).includes(rule)))).toEqual([]);
});

test.each(Object.entries({ title, displayTitle }))("%s() is unique for every case", (_, format) => {
  const titles = saverCases.map(format);
  expect(titles.filter((text, index) => titles.indexOf(text) !== index)).toEqual([]);
});

test("every case has a description", () => {
  expect(saverCases.filter(({ description }) => !description)).toEqual([]);
});

test("displayTitle() prefers the description, while title() keeps the name that users filter by", () => {
  const testCase = { name: "name", rules: ["P1", "P2"], async run() {} } as const;
  const described = { ...testCase, description: "description" };
  expect(displayTitle(described)).toBe("P1, P2: description");
  expect(displayTitle(testCase)).toBe("P1, P2: name");
  expect(title(described)).toBe("P1, P2: name");
});
