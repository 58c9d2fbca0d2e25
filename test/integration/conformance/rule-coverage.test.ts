// Every protocol rule that applies to all savers must have a conformance case that cites it.
import { expect, test } from "vitest";
import { displayTitle, saverCases, title } from "../../../src/testing/mod.ts";

const forEverySaver = [
  "P1",
  "P2",
  "P3",
  "P4",
  "P5",
  "P6",
  "P7",
  "P8",
  "P9",
  "P10",
  "P11",
  "P12",
  "P36",
  "P37",
  "P38",
  "P39",
];

test("every rule that applies to all savers has a conformance case", () => {
  const covered = new Set<string>(saverCases.flatMap(({ rules }) => rules));
  expect(forEverySaver.filter((rule) => !covered.has(rule))).toEqual([]);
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
