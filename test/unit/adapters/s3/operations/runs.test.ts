// A process's run cache must not hide the changes of other processes.
import { expect, test } from "vitest";
import { S3Saver } from "../../../../../adapters/s3/mod.ts";
import { adopt } from "../../../../../src/run/lifecycle/state-transitions.ts";
import { admitRun, endState } from "../../../../../src/testing/conformance/fixtures.ts";
import { MemoryBucket } from "../../../../support/s3/s3-memory-bucket.ts";

test("updates a run that this process deleted and another process admitted again", async () => {
  const objects = new MemoryBucket();
  const open = () => new S3Saver({ bucket: "runs", client: objects.client() });
  const [here, there] = [open(), open()];
  await here.setup();
  for (const threadId of ["same", "another"]) {
    const first = await admitRun(here, { runId: "run", threadId: "same" });
    await here.updateRun("run", endState(first, "cancelled"));
    await here.deleteRun("run");
    const again = await admitRun(there, { runId: "run", threadId });
    const changed = await here.updateRun("run", adopt(again, "other"));
    expect(changed.state.coordinator).toBe("other");
    expect(await there.getRun("run")).toEqual(changed);
    await there.updateRun("run", endState(changed, "cancelled"));
    await there.deleteRun("run");
  }
});
