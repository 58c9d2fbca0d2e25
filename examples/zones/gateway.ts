/** The EU gateway: a coordinator for the EU store and workers that accepts runs from other zones. */
import { ClusterConfig, serveRuns } from "agentmatic/cluster";
import { SqliteSaver } from "agentmatic/sqlite";

const [store = "", ...workers] = process.argv.slice(2);
const config = new ClusterConfig({ topology: "coordinator-worker", workers, region: "eu-west-1" });
const coordinator = config.coordinator(SqliteSaver.fromUrl(store));
const { address } = await serveRuns({ listen: "127.0.0.1:0", coordinator });
console.log(`listening on ${address.host}:${address.port}`);
