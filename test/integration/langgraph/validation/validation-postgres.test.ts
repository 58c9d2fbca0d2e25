import { harness } from "../../conformance/postgres.ts";
import { validateStore } from "../validation-suite.ts";

await validateStore(harness);
