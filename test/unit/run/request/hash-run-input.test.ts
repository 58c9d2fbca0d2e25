import { createHash } from "node:crypto";
import fc from "fast-check";
import { expect, test } from "vitest";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";

const name = fc.oneof(
  fc.string({ unit: fc.constantFrom("a", "b"), minLength: 1, maxLength: 256, size: "max" }),
  fc.string({ unit: fc.constantFrom("a", "é", "😀"), minLength: 1, maxLength: 60 }),
);

// The hash must be stable across releases, because it identifies a run that is resubmitted after an upgrade.
test("the input hash is the SHA-256 of the length-prefixed names and input bytes", () => {
  const inputs = fc.uint8Array({ maxLength: 600, size: "max" });
  fc.assert(
    fc.property(name, name, name, inputs, (graph, threadId, fromCheckpointId, input) => {
      const hash = createHash("sha256");
      for (const part of [graph, threadId, "input", fromCheckpointId, "", input]) {
        hash.update(`${Buffer.byteLength(part)}:`).update(part);
      }
      const fields = { graph: { name: graph, version: "1" }, threadId, fromCheckpointId, input };
      expect(buildRunSpec({ ...fields, kind: "input" }, systemPorts).inputHash).toBe(hash.digest("hex"));
    }),
    { numRuns: 1_000 },
  );
});
