/** DATABASE_URL and PORT may belong to the application that shares the project's `.env`. */
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { afterEach, expect, it, vi } from "vitest";
import { storeUrlFromEnv } from "../../../../adapters/host/config/store-url-from-env.ts";
import { applyProjectEnv, isSetByProject } from "../../../../bin/loader/env-files.ts";
import { withConfiguredStore } from "../../../../bin/project/configured-store.ts";
import { defaultServer } from "../../../../bin/settings/default-server.ts";
import { chooseServerAddress } from "../../../../bin/settings/listen-address.ts";

afterEach(() => vi.unstubAllEnvs());

it.each([
  "mysql://app:secret@db/shop",
  '"file:./dev.db"',
  "mongodb+srv://db/shop",
  "prisma+postgres://db/?api_key=secret",
  "sqlite+aiosqlite:///app.db",
  "jdbc:sqlserver://db",
  "jdbc:sqlite:app.db",
  "./data/local.sqlite",
  "posts.db",
])("skips the DATABASE_URL %s with a warning", (DATABASE_URL) => {
  const warn = vi.fn();
  expect(storeUrlFromEnv({ DATABASE_URL }, warn)).toBeUndefined();
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.not.stringContaining("secret"));
  expect(storeUrlFromEnv({ DATABASE_URL, AGENTMATIC_SQLITE_PATH: "runs.db" })).toBe("sqlite:runs.db");
});

it.each([
  "postgres://db/a",
  "'postgresql+asyncpg://db/a'",
  "jdbc:postgresql://db/a",
  "sqlite:./a.db",
  "rediss://db",
  "upstash+https://:token@db",
  "s3://bucket",
  "memory:",
  "postgress://db/a",
  "host=db dbname=a",
])("keeps the DATABASE_URL %s", (DATABASE_URL) => {
  expect(storeUrlFromEnv({ DATABASE_URL })).toBe(DATABASE_URL);
});

it("names DATABASE_URL if it is malformed", async () => {
  vi.stubEnv("AGENTMATIC_STORE", undefined);
  vi.stubEnv("DATABASE_URL", "postgress://db/a");
  await expect(withConfiguredStore({}, async () => {})).rejects.toThrow(/^DATABASE_URL/);
});

it("reports a PORT that moves the server, and leaves the project's alone if it is in use", async () => {
  const application = createServer().listen(0, "127.0.0.1");
  await once(application, "listening");
  const PORT = String((application.address() as AddressInfo).port);
  const choose = (port: string, isFromProject: boolean) =>
    chooseServerAddress({ PORT: port }, { isPublic: false, isFromProject });
  const moved = { listen: `127.0.0.1:${PORT}`, notice: expect.stringContaining(PORT) };
  const ignored = { listen: defaultServer, notice: expect.stringContaining("ignoring") };
  try {
    expect(await choose(PORT, true)).toEqual(ignored);
    expect(await choose(PORT, false)).toEqual(moved);
  } finally {
    await once(application.close(), "close");
  }
  expect(await choose("0", true)).toEqual({ listen: "127.0.0.1:0", notice: expect.stringContaining("--listen") });
  expect(await choose("web", true)).toEqual(ignored);
  await expect(choose("web", false)).rejects.toThrow("PORT");
  expect(await choose("", false)).toEqual({ listen: defaultServer });
});

it("tells a PORT in langgraph.json from the platform's", () => {
  vi.stubEnv("PORT", "8080");
  applyProjectEnv({ PORT: "3000" });
  expect(isSetByProject("PORT")).toBe(false);
  vi.stubEnv("PORT", undefined);
  applyProjectEnv({ PORT: "3000" });
  expect(isSetByProject("PORT")).toBe(true);
});
