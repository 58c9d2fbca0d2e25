import { expect, it } from "vitest";
import { systemPorts } from "../../src/ports.ts";

it("generates no ID that looks like a command-line option", () => {
  const ids = Array.from({ length: 2_000 }, () => systemPorts.ids.next());
  expect(ids.filter((id) => !/^\w[\w-]{21}$/.test(id))).toEqual([]);
});
