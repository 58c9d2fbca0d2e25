import { expect, onTestFinished, test, vi } from "vitest";
import { createApp } from "../../../../../adapters/app/mod.ts";
import { adaptLogger } from "../../../../../adapters/host/logging/application-logger.ts";
import { workflow } from "../../../../../src/mod.ts";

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

test.each([
  [undefined, [expect.stringContaining("msg=Syncing")]],
  ["warn", []],
])("with AGENTMATIC_LOG=%s, the default logger's info lines are %j", async (level, expected) => {
  const write = vi.spyOn(console, "error").mockImplementation(() => undefined);
  vi.stubEnv("AGENTMATIC_LOG", level);
  onTestFinished(() => {
    write.mockRestore();
    vi.unstubAllEnvs();
  });
  const sync = workflow("sync", (_: number, ctx) => ctx.log.info("Syncing"));
  await using app = createApp({ graphs: { sync }, store: "memory:", background: false });
  await app.graphs.sync.invoke(0, { threadId: "t" });
  expect(write.mock.calls.flat()).toEqual(expected);
});
