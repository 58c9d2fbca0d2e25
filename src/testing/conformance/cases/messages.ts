/** Conformance cases for the messages of a thread (P38, P39). */
import {
  maxUnconsumedBytes,
  maxUnconsumedMessages,
  minRememberedKeys,
} from "../../../run/store/wait-store-interface.ts";
import { eachItem } from "../../../util/each-page.ts";
import { assertFailed, check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  nextCommit,
  requireRun,
  takeOverRun,
} from "../fixtures.ts";
import {
  admitAndPause,
  consume,
  message,
  nowMs,
  pauseRun,
  readDueMs,
  readMessages,
  wakeRuns,
} from "../wait-fixtures.ts";

const messagesKeepOrder: ConformanceCase = {
  name: "messages keep order",
  description: "a thread without runs keeps its messages in order, and the first message of a key wins",
  rules: ["P38"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const { waits } = saver;
    equal(await waits.readMail("thread"), { seen: 0, messages: [] }, "mail of an unknown thread");
    equal(await waits.listConsumedKeys("thread"), [], "consumed keys of an unknown thread");
    const keys = ["z", "a", ...Array.from({ length: 10 }, (_, index) => `m${index}`)];
    for (const key of keys) equal(await waits.send(message("thread", key)), { isDuplicate: false }, "first message");
    equal(await other.waits.send(message("thread", "a", { data: bytes("second") })), { isDuplicate: true }, "repeat");
    const mail = await other.waits.readMail("thread");
    equal(
      mail.messages,
      keys.map((key) => ({ key, data: bytes(key) })),
      "messages",
    );
    check(mail.seen >= keys.length, "a count that includes every message");
    equal([await saver.head("thread"), await saver.threads({ limit: 10 })], [undefined, []], "head and threads");

    const request = claimRequest(await admitRun(saver, { threadId: "thread" }));
    const claim = await saver.claim(request);
    if (claim.mail) equal(claim.mail, mail, "mail of the claim");
    equal((await saver.claim({ ...request, omitMail: true })).mail, undefined, "mail of a claim with omitMail");
    equal((await saver.listRuns({ threadId: "thread", limit: 10 })).length, 1, "runs of the thread");
  },
};

const messageWakes: ConformanceCase = {
  name: "message wakes",
  description: "a message makes a paused run due only if it awaits the topic",
  rules: ["P38"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const { waits } = other;
    const { threadId, runId } = await admitAndPause(saver, { dueMs: nowMs * 2, topics: ["sent", "paid"] });
    for (const topic of ["pai", "aid", "paid2"]) await waits.send(message(threadId, topic, { topic }));
    equal(await waits.send(message(threadId, "aid")), { isDuplicate: true }, "repeat with the awaited topic");
    equal(await wakeRuns(saver), [], "runs after other topics");
    await waits.send(message(threadId, "a"));
    equal([await readDueMs(saver, runId), await wakeRuns(saver)], [0, [runId]], "due time and woken runs");
  },
};

const namedRun: ConformanceCase = {
  name: "named run",
  description: "a message to a named run wakes it without its thread, and is not stored once it has ended",
  rules: ["P38"],
  async run({ open }) {
    const saver = await open();
    const { waits } = saver;
    const { threadId, runId } = await admitAndPause(saver, { topics: ["paid"], holdsThread: false });
    await waits.send(message(threadId, "to-thread"));
    equal(await readDueMs(saver, runId), undefined, "due time after a message to the thread");
    const send = (key: string, to: string) => waits.send(message(threadId, key, { runId: to }));
    equal(await send("a", runId), { status: "interrupted", isDuplicate: false }, "message to the paused run");
    equal(await readDueMs(saver, runId), 0, "due time after a message to the run");

    const held = await admitAndClaim(saver, { threadId });
    equal(await send("b", held.runId), { status: "running", isDuplicate: false }, "message to the running run");
    await consume(saver, held, [{ key: "b" }]);
    await commitFinalStep(saver, held);
    for (const [key, isDuplicate] of Object.entries({ a: false, b: true, c: false }))
      equal(await send(key, held.runId), { status: "succeeded", isDuplicate }, `message ${key} to the ended run`);
    const stranger = await admitAndPause(saver, { topics: ["paid"] });
    for (const to of ["unknown", stranger.runId]) equal(await send("b", to), { isDuplicate: false }, "another run");
    equal(await readDueMs(saver, stranger.runId), undefined, "due time of another thread's run");
    equal(await readMessages(saver, threadId), ["to-thread", "a"], "messages");
  },
};

const missedMessage: ConformanceCase = {
  name: "missed message",
  description: "a pause that has missed a message is due at once",
  rules: ["P36", "P38"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const pauseAfterMessage = async (topics: string[], readsMail: boolean) => {
      const held = await admitAndClaim(saver);
      await commitStep(saver, held);
      await other.waits.send(message(held.threadId, "a"));
      const seen = readsMail ? (await saver.waits.readMail(held.threadId)).seen : 0;
      await pauseRun(saver, held, { dueMs: nowMs, topics, seen });
      return await readDueMs(other, held.runId);
    };
    equal(await pauseAfterMessage(["paid"], false), 0, "due time after a missed message");
    equal(await pauseAfterMessage(["paid"], true), nowMs, "due time after a known message");
    equal(await pauseAfterMessage([], false), nowMs, "due time without topics");
  },
};

const sendRacesPause: ConformanceCase = {
  name: "send races pause",
  description: "a message that races with the pausing commit always wakes the run",
  rules: ["P36", "P38"],
  async run({ open, raceRounds = 1_000 }) {
    const [saver, other] = [await open(), await open()];
    for (let round = 0; round < raceRounds / 5; round++) {
      const held = await admitAndClaim(saver);
      const racers = [
        () => pauseRun(saver, held, { topics: ["paid"] }),
        () => other.waits.send(message(held.threadId, "a", { runId: round % 4 < 2 ? held.runId : undefined })),
      ];
      await Promise.all((round % 2 ? racers : racers.reverse()).map((start) => start()));
      equal(await wakeRuns(saver), [held.runId], `woken runs in round ${round}`);
    }
  },
};

const sendersRace: ConformanceCase = {
  name: "senders race",
  description: "concurrent senders lose no message, and one of them wins each key",
  rules: ["P38"],
  async run({ open }) {
    const savers = [await open(), await open()];
    const held = await admitAndClaim(savers[0]!);
    const keys = Array.from({ length: 8 }, (_, index) => `k${index}`);
    const sending = savers.flatMap((saver) => keys.map((key) => saver.waits.send(message(held.threadId, key))));
    // Messages must not disturb the claim's holder.
    for (let step = 0; step < 3; step++) await commitStep(savers[0]!, held);
    equal((await Promise.all(sending)).filter(({ isDuplicate }) => !isDuplicate).length, keys.length, "winners");
    equal((await readMessages(savers[1]!, held.threadId)).sort(), keys, "messages");
  },
};

const commitConsumes: ConformanceCase = {
  name: "commit consumes",
  description: "only a successful commit consumes messages, and their keys and replies stay",
  rules: ["P39"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const { waits } = other;
    const old = await admitAndClaim(saver);
    const { threadId } = old;
    for (const key of ["a", "b", "c"]) await waits.send(message(threadId, key));
    const { seen } = await waits.readMail(threadId);
    const held = await takeOverRun(saver, old);
    assertFailed(await saver.commit([{ ...nextCommit(old), consumed: [{ key: "a" }] }]), "FencedOut");
    equal(await readMessages(other, threadId), ["a", "b", "c"], "messages after a rejected commit");

    await consume(saver, held, [{ key: "a" }, { key: "c", reply: bytes("refused") }, { key: "d" }]);
    await consume(saver, held, [{ key: "c" }]);
    equal(await waits.readMail(threadId), { seen, messages: [{ key: "b", data: bytes("b") }] }, "mail");
    const replies = await Promise.all(["a", "b", "c"].map((key) => waits.readReply(threadId, key)));
    equal(replies, [undefined, undefined, bytes("refused")], "replies");
    for (const [key, isDuplicate] of Object.entries({ a: true, c: true, d: false }))
      equal(await waits.send(message(threadId, key)), { isDuplicate }, `message ${key}`);
  },
};

const mailIsLimited: ConformanceCase = {
  name: "mail is limited",
  description:
    "a full thread refuses new signals, but takes repeats and answers, and remembers the latest consumed keys",
  rules: ["P13", "P38", "P39"],
  async run({ open }) {
    const saver = await open();
    const { waits } = saver;
    const held = await admitAndClaim(saver);
    const { threadId } = held;
    const keys = Array.from({ length: maxUnconsumedMessages }, (_, index) => `k${index}`);
    for (let start = 0; start < keys.length; start += 100)
      await Promise.all(keys.slice(start, start + 100).map((key) => waits.send(message(threadId, key))));
    await rejects(waits.send(message(threadId, "over")), "ResourceExhausted");
    equal(await waits.send(message(threadId, "k0")), { isDuplicate: true }, "repeat");
    equal(await waits.send(message(threadId, "answer", { ignoresLimits: true })), { isDuplicate: false }, "answer");

    const latest = keys.slice(0, minRememberedKeys);
    for (const batch of [keys.slice(minRememberedKeys), latest])
      await consume(
        saver,
        held,
        batch.map((key) => ({ key })),
      );
    for (const key of [latest[0]!, latest.at(-1)!])
      equal(await waits.send(message(threadId, key)), { isDuplicate: true }, "repeat of a consumed message");
    await waits.send(message(threadId, "over"));
    equal(await readMessages(saver, threadId), ["answer", "over"], "messages");
    equal((await waits.listConsumedKeys(threadId)).slice(-minRememberedKeys), latest, "consumed keys");
  },
};

const largeMessages: ConformanceCase = {
  name: "large messages",
  description: "limits the bytes of a thread's unconsumed signals, and returns large messages whole",
  rules: ["P38"],
  async run({ open }) {
    const saver = await open();
    const { waits } = saver;
    const { threadId, runId } = await admitAndPause(saver, { topics: ["paid"] });
    // The bytes must not compress, or a wrapper would store fewer.
    const data = new Uint8Array(maxUnconsumedBytes * 0.625);
    for (let at = 0; at < data.length; at += 65_536) crypto.getRandomValues(data.subarray(at, at + 65_536));
    data[0] = bytes("")[0]!;
    await waits.send(message(threadId, "a", { data }));
    await rejects(waits.send(message(threadId, "b", { data })), "ResourceExhausted");
    await waits.send(message(threadId, "c", { data, ignoresLimits: true }));
    await wakeRuns(saver);
    const { mail = await waits.readMail(threadId) } = await saver.claim(claimRequest(await requireRun(saver, runId)));
    equal(
      mail.messages,
      ["a", "c"].map((key) => ({ key, data })),
      "messages",
    );
  },
};

const messagesAreReplaced: ConformanceCase = {
  name: "messages are replaced",
  description: "lists the threads with messages, and replaces or erases a message in place",
  rules: ["P39"],
  async run({ open }) {
    const saver = await open();
    const { waits } = saver;
    const held = await admitAndClaim(saver, { threadId: "t1" });
    for (const key of ["a", "b", "c", "d"]) await waits.send(message("t1", key));
    for (const threadId of ["t3", "t2"]) await waits.send(message(threadId, "a"));
    const listed: string[] = [];
    for await (const id of eachItem<string>((after) =>
      waits.listThreadsWithMail({ ...(after && { after }), limit: 2 }),
    ))
      listed.push(id);
    equal(listed, ["t1", "t2", "t3"], "threads with mail");

    await consume(saver, held, [{ key: "d", reply: bytes("refused") }]);
    for (const key of ["a", "d", "unknown"]) await waits.replaceMessage("t1", key, bytes("new"));
    equal(await waits.readReply("t1", "d"), bytes("refused"), "reply after a replacement");
    for (const key of ["b", "d", "unknown"]) await waits.replaceMessage("t1", key, null);
    equal([await readMessages(saver, "t1"), await waits.readReply("t1", "d")], [["new", "c"], undefined], "mail");
    equal(await waits.send(message("t1", "b")), { isDuplicate: true }, "repeat of an erased message");
    await commitStep(saver, held);
  },
};

const messagesGoWithThread: ConformanceCase = {
  name: "messages go with thread",
  description: "messages survive pruning, postpone expiry, and are deleted with their thread",
  rules: ["P39"],
  async run({ open }) {
    const saver = await open();
    const { waits } = saver;
    const held = await admitAndClaim(saver, { threadId: "deleted" });
    for (const key of ["a", "b"]) await waits.send(message("deleted", key));
    await consume(saver, held, [{ key: "a", reply: bytes("refused") }]);
    await commitFinalStep(saver, held);
    await saver.prune({ threadId: "deleted", keepLast: 1 });
    equal(await readMessages(saver, "deleted"), ["b"], "messages after pruning");
    await saver.deleteThread("deleted");
    equal([await readMessages(saver, "deleted"), await waits.readReply("deleted", "a")], [[], undefined], "mail");

    await waits.send(message("expired", "a"));
    equal(await saver.expire({ beforeMs: nowMs, limit: 10 }), [], "threads that expire before the message");
    equal(await saver.expire({ beforeMs: nowMs * 2, limit: 10 }), ["expired"], "threads that expire after it");
    for (const threadId of ["deleted", "expired"]) {
      equal(await waits.send(message(threadId, "a")), { isDuplicate: false }, "a key of the deleted thread");
      equal(await readMessages(saver, threadId), ["a"], "messages of the new thread");
    }
  },
};

const messagesAreChecked: ConformanceCase = {
  name: "messages are checked",
  description: "refuses a malformed message, and one for another zone",
  rules: ["port", "P26"],
  async run({ open }) {
    const { waits } = await open({ zone: "eu", region: "eu-west-1" });
    for (const fault of [{ key: "" }, { key: "a b" }, { topic: "x".repeat(65) }, { data: new Uint8Array() }])
      await rejects(waits.send(message("eu::thread", "a", fault)), "InvalidArgument");
    await rejects(waits.send(message("us::thread", "a")), "ResidencyViolation");
    await rejects(waits.readMail("us::thread"), "ResidencyViolation");
    equal(await waits.listThreadsWithMail({ limit: 10 }), [], "threads with mail");
  },
};

export const messageCases: readonly ConformanceCase[] = [
  messagesKeepOrder,
  messageWakes,
  namedRun,
  missedMessage,
  sendRacesPause,
  sendersRace,
  commitConsumes,
  mailIsLimited,
  largeMessages,
  messagesAreReplaced,
  messagesGoWithThread,
  messagesAreChecked,
];
