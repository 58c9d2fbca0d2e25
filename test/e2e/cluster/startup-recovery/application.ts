/** Compiles a graph, calls and closes nothing, and has work of its own only until it receives SIGINT. */
import process from "node:process";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { defineReminder } from "./reminder.ts";

defineReminder({ cluster: new ClusterConfig({ topology: "coordinator-worker", workers: process.argv.slice(2) }) });
const ownWork = setInterval(() => {}, 1_000);
process.once("SIGINT", () => clearInterval(ownWork));
