import { harness } from "../sqlite.ts";
import { testWaits } from "../wait-suite.ts";

testWaits("the SQLite saver", harness);
