import { expect, test } from "vitest";
import { encodeValue } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";
import {
  readResumeRecords,
  readResumeValues,
} from "../../../../../src/storage/checkpoint/format/decode-stored-interrupts.ts";
import type { TaskWrites } from "../../../../../src/storage/checkpoint/saver.ts";

const answer = { id: "task!0", runId: "r", value: { approved: true } };
const location = { ns: "", checkpointId: "c", taskId: "task", path: "task" };
const write: TaskWrites = { ...location, kind: "resume", data: encodeValue([answer]) };

test("readers of a write share its resume records, but never its values", () => {
  expect(readResumeRecords(write)).toStrictEqual([{ id: "task!0", runId: "r" }]);
  expect(readResumeRecords(write)).toBe(readResumeRecords(write));
  expect(readResumeValues(write)).toEqual([answer]);
  expect(readResumeValues(write)[0]!.value).not.toBe(readResumeValues(write)[0]!.value);
});

test("a write that replaces another has its own resume records", () => {
  expect(readResumeRecords(write)).toHaveLength(1);
  expect(readResumeRecords({ ...write, data: encodeValue([]) })).toEqual([]);
});
