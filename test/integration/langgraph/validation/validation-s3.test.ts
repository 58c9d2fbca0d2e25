import { harness } from "../../conformance/s3.ts";
import { validateStore } from "../validation-suite.ts";

await validateStore(harness);
