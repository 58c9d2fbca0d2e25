import { InvalidArgumentError } from "commander";
import { expect, test } from "vitest";
import { timeOption } from "../../../../bin/settings/option-parsers.ts";

const parseTime = (text: string) => timeOption("--before <time>", "").parseArg!(text, 0);

test.each(["7", "1.5", "49", "90", "365", "1095", "3650"])(
  "the age %s without a unit is not read as a date",
  (text) => {
    expect(() => parseTime(text)).toThrow(InvalidArgumentError);
  },
);

test.each(["0", "1970", "2020", "2999-01-31"])("%s is a date", (text) => {
  expect(parseTime(text)).toBe(Date.parse(text));
});
