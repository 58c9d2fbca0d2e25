import { join } from "node:path";
import { expect, test } from "vitest";
import { parseJson } from "../../../bin/commands/cluster/json-arguments.ts";
import { readProjectConfig } from "../../../bin/langgraph-json/project-config.ts";
import { invalidField } from "../../support/error-matchers.ts";
import { createProject } from "../../support/project.ts";

const parseFile = (text: string) => parseJson("--input", `@${join(createProject({ "in.json": text }), "in.json")}`);

test.each(["1587234598712345678", "-9007199254740993", "1e999"])(
  "refuses the number %s, which would change",
  (number) => {
    expect(() => parseFile(`{ "ids": [${number}] }`)).toThrow(invalidField("--input"));
    expect(() => parseJson("--input", number)).toThrow(`"${number}"`);
  },
);

test("keeps numbers that fit, and long digits in strings", () => {
  const text = '[9007199254740991, -0.1, 6.02e23, "1587234598712345678", null]';
  expect(parseFile(text)).toEqual(JSON.parse(text));
});

test("says where a file is broken, or that it is empty", () => {
  expect(() => parseFile('\n{\n  "payment": 7,\n}\n')).toThrow(/in\.json is not JSON.*line 4/);
  expect(() => parseFile("\n")).toThrow(/in\.json is empty/);
  expect(() => parseJson("--input", "yes")).toThrow(`'"yes"'`);
});

test.each([
  ["a trailing comma", '{\n  "a": [1,\n  ]\n}', "line 3, column 3"],
  ["a missing comma", '{\r\n  "a": -1.5e3\r\n  "b": 2\r\n}', "line 3, column 3"],
  ["a bare word", '{\n  "a": {}, "key": secret\n}', "line 2, column 19"],
  ["single quotes", "{\n  \"a\": 'secret'\n}", "line 2, column 8"],
  ["a comment", '{\n  "é\\"\\u00e9": [true, null, []],\n  // secret\n}', "line 3, column 3"],
  ["a Windows path", '{\n  "a": "C:\\secret"\n}', "line 2, column 8"],
  ["an open string", '{\n  "a": "secret,\n  "b": 2\n}', "line 2, column 8"],
  ["a missing brace", '{\n  "a": 1\n', "line 3, column 1"],
  ["a second value", "{}\n{}", "line 2, column 1"],
])("names the line of %s in an input and in langgraph.json, and quotes neither", (_, text, position) => {
  const message = new RegExp(`^(?!.*secret).* JSON at ${position}$`);
  expect(() => parseFile(text)).toThrow(message);
  expect(() => readProjectConfig(join(createProject({ "langgraph.json": text }), "langgraph.json"))).toThrow(message);
});

test("a variable that is null in langgraph.json is not set", () => {
  const env = { UNSET: null, PORT: 80, DEBUG: false, OPTIONS: { a: 1 } };
  const folder = createProject({ "langgraph.json": JSON.stringify({ graphs: { g: "./g.ts:g" }, env }) });
  expect(readProjectConfig(join(folder, "langgraph.json")).env).toEqual({
    PORT: "80",
    DEBUG: "false",
    OPTIONS: '{"a":1}',
  });
});
