import { harness } from "./memory.ts";
import { testWaits } from "./wait-suite.ts";

testWaits("the memory saver", harness);
