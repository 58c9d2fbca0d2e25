// Serves the runs API with the package in CHECKOUT. Arguments: the store's URL, the address to listen on, the workers.
import { loadPublicApi } from "../../integration/compatibility/checkout.ts";
import { region } from "./mixed-graphs.ts";

const [url = "", listen = "", ...workers] = process.argv.slice(2);
const api = await loadPublicApi(process.env.CHECKOUT!, ["./cluster", "./postgres"]);
const config = new api.ClusterConfig({ topology: "coordinator-worker", workers, region });
const coordinator = config.coordinator(new api.PostgresSaver({ url, region }));
await coordinator.connect();
await api.serveRuns({ coordinator, listen });
console.log("ready");
