/** The stores on which the LangGraph.js tests run. */
import type { Harness } from "../conformance/harness.ts";
import { harness as memory } from "../conformance/memory.ts";
import { harness as postgres } from "../conformance/postgres.ts";
import { harness as redis } from "../conformance/redis.ts";
import { harness as s3 } from "../conformance/s3.ts";
import { harness as sqlite } from "../conformance/sqlite.ts";

export const harnesses: readonly Harness[] = [memory, sqlite, postgres, redis, s3];
