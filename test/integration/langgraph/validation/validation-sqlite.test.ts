import { harness } from "../../conformance/sqlite.ts";
import { validateStore } from "../validation-suite.ts";

await validateStore(harness);
