#!/usr/bin/env node
/** The worker's command: `agentmatic-worker --listen 0.0.0.0:9090 --metrics 0.0.0.0:9091`, on Node, Deno or Bun. */
import { patchBeforeUserCode } from "./loader/patch-before-user-code.ts";

// Bun fixes the named exports of `node:crypto` when a module first imports it, as the worker's own modules do.
patchBeforeUserCode();
// Bundlers merge shared modules into this one, and a chunk that imports them would deadlock on a top-level await.
void import("./worker.ts").then(({ runWorker }) => runWorker());
