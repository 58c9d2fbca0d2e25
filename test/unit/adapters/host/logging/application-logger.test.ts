import { expect, test, vi } from "vitest";
import { adaptLogger } from "../../../../../adapters/host/logging/application-logger.ts";

const levelMethods = () => ({ debug: vi.fn(), info: vi.fn(), warn: vi.fn(), error: vi.fn() });

test("each kind of logger gets its own argument order", () => {
  const [pinoLike, consoleLike, port] = [levelMethods(), { ...levelMethods(), log: vi.fn() }, { log: vi.fn() }];
  for (const logger of [pinoLike, consoleLike, port]) adaptLogger(logger).log("warn", "text", { n: 1 });
  expect(pinoLike.warn).toHaveBeenCalledWith({ n: 1 }, "text");
  expect(pinoLike.warn.mock.contexts).toEqual([pinoLike]);
  expect(consoleLike.warn).toHaveBeenCalledWith("text", { n: 1 });
  expect(port.log).toHaveBeenCalledWith("warn", "text", { n: 1 });
});

test.each([null, true, {}])("%j is rejected", (logger) => {
  expect(() => adaptLogger(logger as never)).toThrow(expect.objectContaining({ details: { field: "logger" } }));
});
