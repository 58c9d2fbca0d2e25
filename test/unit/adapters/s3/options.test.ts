import { expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";

test.for([undefined, 123])("names the bucket option if it is %s", (bucket) => {
  expect(() => new S3Saver({ bucket: bucket as never })).toThrow(errorWith("InvalidArgument", { field: "bucket" }));
});
