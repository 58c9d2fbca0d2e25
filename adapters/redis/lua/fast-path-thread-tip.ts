/**
 * A thread's tip is one string holding its fence, run and latest commit, stored in the same hash as the commits. Most
 * supersteps only compare the tip and write that hash, which takes two commands, and let the head hash and order set
 * lag behind.
 *
 * The tip exists while the thread is claimed. Every script that changes the fence also rewrites or deletes it.
 *
 * Commits after the head's `seq`, up to the tip's, are called unlisted. Each is a root-graph checkpoint of the tip's
 * run. The tip ends with their latest timestamp.
 *
 * Any other commit, a claim or the end of a run updates the head and adds the unlisted commits to the order set as one
 * span (a range of commits). An idle thread therefore has none.
 */
import type { Commit, NewCheckpoint } from "../../../src/storage/checkpoint/saver.ts";

export type FastPathCommit = Commit & { readonly checkpoint: NewCheckpoint };

/** Returns true for a root-graph checkpoint that the fast path can commit. Unless it ends the run, it may have one pending write. */
export function isFastPathCommit(commit: Commit): commit is FastPathCommit {
  const { checkpoint, writes = [], finish } = commit;
  if (checkpoint?.ns !== "" || finish?.pause || commit.consumed?.length) return false;
  return finish ? writes.length === 0 && finish.runId === checkpoint.runId : writes.length <= 1;
}

/**
 * Returns the expected tip and the new tip, without timestamps. NUL is a safe separator because nonces and IDs cannot
 * contain it.
 */
export function tipsOf({ fence, expectedHead, commitId, seq, checkpoint }: FastPathCommit): readonly [string, string] {
  const held = `${fence.epoch} ${fence.nonce}\0${checkpoint.runId}\0`;
  return [`${held}${seq - 1} ${expectedHead ?? ""}\0`, `${held}${seq} ${commitId}\0`];
}

/**
 * Functions for the tip and the head. Requires HEAD, DATA, ORDER, `numberHelpers` and `jsonLists`. A commit's header
 * lists ns, checkpoint, parent, run, step, epoch, time and the commit ranges that hold its values. A span is stored as
 * `c<ns>\0<first commit, 16 digits>\0<run>[\0<last commit>]`.
 */
export const tipHelpers = `
local function headerOf(meta) return decodeList(string.sub(meta, 1, string.find(meta, '\\n', 1, true) - 1)) end
local function spanName(ns, run, first, last)
  return 'c' .. ns .. '\\0' .. padded(first) .. '\\0' .. run .. (last > first and '\\0' .. int(last) or '')
end
local function tipOf(epoch, nonce, run, seq, commit)
  return epoch .. ' ' .. nonce .. '\\0' .. run .. '\\0' .. (seq or '0') .. ' ' .. (commit or '') .. '\\0'
end
local function readTip(tip) return string.match(tip or '', '%z(%Z*)%z(%d+) (%Z*)%z?(.*)') end
-- Reads the head, updated from the tip. Adds 'unlisted' (the first unlisted commit) and the active run's 'state'.
local function readHead(skipCheckpoint)
  local stored = redis.call('HMGET', HEAD, 'epoch', 'nonce', 'commit', 'seq', 'checkpoint', 'run', 'touched', 'active', 'tickets')
  local head = {epoch = stored[1], nonce = stored[2], commit = stored[3], seq = stored[4], checkpoint = stored[5], run = stored[6], touched = stored[7],
    active = stored[8], tickets = stored[9]}
  if not head.active then return head end
  local found = redis.call('HMGET', DATA, 'tip', 'state:' .. head.active)
  local run, seq, commit, at = readTip(found[1])
  local listed = tonumber(head.seq) or 0
  head.state = found[2]
  if not seq or tonumber(seq) <= listed then return head end
  head.unlisted, head.commit, head.seq, head.run, head.touched = listed + 1, commit, seq, run, maxOf(head.touched, at)
  if not skipCheckpoint then head.checkpoint = headerOf(redis.call('HGET', DATA, 'm:' .. seq))[2] end
  return head
end
local function writeHead(head)
  if head.unlisted then redis.call('ZADD', ORDER, '0', spanName('', head.run, head.unlisted, tonumber(head.seq))) end
  local fields = {'nonce', head.nonce or '', 'commit', head.commit, 'seq', head.seq, 'touched', head.touched, 'checkpoint', head.checkpoint, 'run', head.run}
  redis.call('HSET', HEAD, unpack(fields, 1, not head.commit and 2 or head.checkpoint and 12 or head.touched and 8 or 6))
end
`;

/** Functions that read spans and remove commits from them. Requires `tipHelpers`. */
export const spanHelpers = `
-- Returns the span's first commit, last commit and run.
local function parseSpan(name)
  local first, run, last = string.match(name, '%z(%d+)%z(%Z*)%z?(%d*)')
  return tonumber(first), tonumber(last) or tonumber(first), run
end
-- Finds the span that contains a commit. A pruned or unlisted commit has none.
local function findSpan(ns, seq)
  local from = 'c' .. ns .. '\\0'
  local name = redis.call('ZREVRANGEBYLEX', ORDER, '(' .. from .. padded(seq + 1), '[' .. from, 'LIMIT', '0', '1')[1]
  return name and select(2, parseSpan(name)) >= tonumber(seq) and name
end
-- A commit is visible unless its checkpoint was pruned. 'listed' is the seq stored in the head hash.
local function isVisible(meta, seq, listed)
  return tonumber(seq) > (tonumber(listed) or 0) or findSpan(headerOf(meta)[1], seq)
end
-- Always starts with a deletion, so that the following writes are accepted when Redis is out of memory.
local function removeFromSpan(ns, seq)
  local name = findSpan(ns, seq)
  if redis.call('ZREM', ORDER, name or '') == 0 then return end
  local first, last, run = parseSpan(name)
  if first < seq then redis.call('ZADD', ORDER, '0', spanName(ns, run, first, seq - 1)) end
  if last > seq then redis.call('ZADD', ORDER, '0', spanName(ns, run, seq + 1, last)) end
end
`;
