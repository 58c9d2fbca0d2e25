import { afterEach, expect, it, vi } from "vitest";
import { ClusterConfig } from "../../../../adapters/cluster/cluster-config.ts";
import { PostgresSaver } from "../../../../adapters/postgres/saver.ts";
import { RedisSaver } from "../../../../adapters/redis/saver.ts";

afterEach(() => void vi.unstubAllEnvs());

// None of them connects before its first use.
it.each([
  ["PostgresSaver", (port: number) => PostgresSaver.fromUrl(`postgres://127.0.0.1:${port}/db`)],
  ["RedisSaver", (port: number) => RedisSaver.fromUrl(`redis://127.0.0.1:${port}`)],
  [
    "ClusterConfig",
    (port: number) => new ClusterConfig({ topology: "coordinator-worker", workers: [`127.0.0.1:${port}`] }),
  ],
])("shares a %s only under next dev, until its last user closes it", async (_name, create) => {
  expect(create(1)).not.toBe(create(1));
  vi.stubEnv("NODE_ENV", "development").stubEnv("NEXT_RUNTIME", "nodejs");
  const first = create(1);
  await using other = create(2);
  expect(other).not.toBe(first);
  await create(1).close();
  expect(create(1)).toBe(first);
  await Promise.all([first.close(), first.close()]);
  await using reopened = create(1);
  expect(reopened).not.toBe(first);
});
