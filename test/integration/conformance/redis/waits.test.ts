/** P36 to P39 on each transport. The cluster shows that no script spans two hash tags. */
import { afterAll, beforeAll } from "vitest";
import { sharedRedis } from "../../../support/redis.ts";
import { RedisCluster } from "../../../support/redis-cluster.ts";
import { RestProxy } from "../../../support/redis-rest.ts";
import { harness, redisContext } from "../redis.ts";
import { testWaits } from "../wait-suite.ts";

const servers = new AsyncDisposableStack();
let cluster: RedisCluster;
let proxy: RestProxy;

beforeAll(async () => {
  cluster = servers.use(await RedisCluster.start(2));
  proxy = servers.use(await RestProxy.start(await sharedRedis()));
}, 60_000);
afterAll(() => servers.disposeAsync());

testWaits("the Redis saver", harness);
testWaits("the Redis saver on a cluster", {
  create: async () => redisContext({ url: `${cluster.nodes[0]!.url}?agentmatic_cluster=true` }),
});
testWaits("the Redis saver over REST", { create: async () => redisContext({ url: proxy.url, token: proxy.token }) });
