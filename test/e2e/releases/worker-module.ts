/** The `--graphs` module of a worker, built with the package in CHECKOUT. */
import { loadPublicApi } from "../../integration/compatibility/checkout.ts";
import { createGraphs } from "./mixed-graphs.ts";

const { CHECKOUT = "", FOLDER = "", LABEL = "" } = process.env;
const api = await loadPublicApi(CHECKOUT, [".", "./testing"]);
const { order, agentBuilder } = createGraphs(api, FOLDER, LABEL);
export const graphs = [order, agentBuilder.build()];
