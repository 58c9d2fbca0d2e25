// Runs the cases of `Saver.waits` on an in-memory bucket, and a sample of them on a real server.
import { MemoryBucket } from "../../../support/s3-memory-bucket.ts";
import { contextOn, harness } from "../s3.ts";
import { testWaits } from "../wait-suite.ts";

testWaits("s3 in memory", {
  async create() {
    const objects = new MemoryBucket();
    return contextOn({ options: () => ({ bucket: "waits", client: objects.client() }) });
  },
});

testWaits("s3", harness, /earliest first|concurrent|a retry reopens|large messages|deleted with their thread/);
