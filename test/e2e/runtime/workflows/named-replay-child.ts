import process from "node:process";
import { runChecks, runForgottenCallbacks } from "./named-replay-checks.ts";

console.log(JSON.stringify(await runForgottenCallbacks()));
console.log(JSON.stringify(await runChecks(Number(process.argv[2]))));
