import { harness } from "../../conformance/redis.ts";
import { validateStore } from "../validation-suite.ts";

await validateStore(harness);
