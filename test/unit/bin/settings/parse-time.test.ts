import { describe, expect, it } from "vitest";
import { parseTime } from "../../../../bin/settings/parse-time.ts";
import { invalidField } from "../../../support/error-matchers.ts";

describe("parseTime", () => {
  it.each([
    ["2099-07-01 07:00", "Europe/Berlin", "2099-07-01T05:00Z"],
    ["2099-01-01T07:00:30.5", "America/St_Johns", "2099-01-01T10:30:30.500Z"],
    ["2099-07-01", "Asia/Kolkata", "2099-06-30T18:30Z"],
    ["2099-07-01T07:00Z", "Europe/Berlin", "2099-07-01T07:00Z"],
    ["2099-07-01 07:00+02", undefined, "2099-07-01T05:00Z"],
    ["2099-07-01T07:00:00-0330", undefined, "2099-07-01T10:30Z"],
    ["2099-07-01", undefined, "2099-07-01T00:00Z"],
    // The hour that is skipped in spring, and the one that is repeated in autumn.
    ["2027-03-28 02:30", "Europe/Berlin", "2027-03-28T01:30Z"],
    ["2027-10-31 02:30", "Europe/Berlin", "2027-10-31T00:30Z"],
  ])("reads %s in %s", (text, zone, meant) => expect(parseTime(text, zone)).toBe(Date.parse(meant)));

  it.each([
    "01.02.2099",
    "01/02/2099",
    "1-2-99",
    "2099-02-30",
    "2099-13-01",
    "2099-01-01 25:00",
    "2099/7/1",
    "1 July 2099",
    "Wed, 01 Jul 2099 07:00:00 GMT",
    "2099-07-01T07:00+99",
    "45",
    "",
  ])("refuses %j", (text) => expect(parseTime(text)).toBeUndefined());

  it("refuses an unknown zone", () => {
    expect(() => parseTime("2099-07-01", "Berlin")).toThrow(invalidField("--zone"));
  });
});
