/** A process publishes the ends of runs only while another one has a caller that waits. */
import { expect, test } from "vitest";
import { ThreadNotifier } from "../../../../src/storage/checkpoint/thread-notifier.ts";
import { virtualPorts } from "../../../../src/testing/virtual-clock.ts";

function createChannel() {
  const ports = virtualPorts();
  const subscribers: ((message: string) => void)[] = [];
  const open = () =>
    new ThreadNotifier(
      {
        async subscribe(onMessage) {
          subscribers.push(onMessage);
          return () => {};
        },
        async send(message) {
          ports.timers.after(1, () => {
            for (const deliver of subscribers) deliver(message);
          });
        },
      },
      ports,
    );
  const join = async () => {
    const [notifier, received] = [open(), [] as string[]];
    notifier.listen((threadId) => received.push(threadId));
    await ports.advance(10);
    return { notifier, received };
  };
  const endRun = async (notifier: ThreadNotifier, threadId: string) => {
    notifier.publishIfRequested(threadId);
    await ports.advance(100);
  };
  return { ports, open, join, endRun };
}

test("an end is published only for a while after another process has requested it", async () => {
  const { ports, join, endRun } = createChannel();
  const [publisher, watcher] = [await join(), await join()];
  publisher.notifier.requestChanges();
  await endRun(publisher.notifier, "before the request arrives");
  expect(watcher.received).toEqual([]);
  watcher.notifier.requestChanges();
  await ports.advance(10);
  await endRun(publisher.notifier, "requested");
  await ports.advance(60_000);
  await endRun(publisher.notifier, "after the request has expired");
  expect(watcher.received).toEqual(["before the request arrives", "requested"]);
  expect(publisher.received).toEqual([]);
});

test("a process that starts after the request, or has no subscription, publishes too", async () => {
  const { open, join, endRun } = createChannel();
  const watcher = await join();
  watcher.notifier.requestChanges();
  await endRun((await join()).notifier, "late");
  await endRun(open(), "unsubscribed");
  expect(watcher.received).toEqual(["late", "unsubscribed"]);
});
