// Draws docs/pictures/handoff.svg from the spans of a run that is handed off to another worker.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Cluster } from "../test/e2e/cluster/support/cluster.ts";
import { traceHandoff } from "../test/e2e/cluster/support/trace-handoff.ts";
import { drawSpans } from "../test/support/telemetry/draw-spans.ts";
import { OtlpCollector } from "../test/support/telemetry/otlp-collector.ts";
import { root } from "./command.ts";

await using collector = await OtlpCollector.start();
await using cluster = await Cluster.open("sqlite");
const spans = await traceHandoff(cluster, collector, {}, async () => {});
const title = "The spans of a run that was handed off: an admission, and two dispatches with a worker's run below each";
const file = join(root, "docs", "pictures", "handoff.svg");
writeFileSync(file, drawSpans(spans, title));
console.log(`${spans.length} spans drawn into ${file}`);
