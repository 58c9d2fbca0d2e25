import { harness } from "../../conformance/memory.ts";
import { validateStore } from "../validation-suite.ts";

await validateStore(harness);
