/**
 * The index of due times. It is in another hash slot than the records, so it holds hints: a paused run that has a due time always
 * has a hint for that time or an earlier one, and a hint may be stale. A writer adds the hint first, and a waker corrects it.
 *
 * A waker must not mistake a hint whose write is still under way for a stale one:
 *
 * 1. A sender adds a hint.
 * 2. A waker finds that the run is not due, and removes the hint.
 * 3. The sender makes the run due, and nothing wakes it.
 *
 * So a hint names the condition of its write, and stays while the thread still meets it. A pausing commit needs its claim's epoch.
 * A message or `replaceRun` needs a permit, which is a number above the `revoked` field of the thread's head. A waker raises that field
 * if the writer seems to have crashed, and a writer that was only slow starts again. A correction is a compare-and-set, so it cannot
 * undo a hint that was added meanwhile.
 *
 * `hints` maps "<run>\0<thread>" to "<scope>\0<due time, 16 digits> <epoch> <permit> <seconds> <microseconds>", which ends with the
 * time of writing. `due` is a lexicographically sorted set of "<scope>\0<due time>\0<run>\0<thread>".
 */
import { stateField as field } from "../codec/run-records.ts";
import { indexPrelude, removeHintHelper } from "./indexes.ts";

/** After this long, a waker revokes an unused permit. Any value is safe, but a short one makes slow writers start again. */
const maxPermitSeconds = 10;

const hintPrelude = `${indexPrelude}${removeHintHelper}
-- Returns the due time, the epoch, the permit and the seconds.
local function parseHint(hint) return string.match(hint, '%z(%d+) (%d+) (%d+) (%d+)') end
local function putHint(member, scope, due, conditions)
  local hint = scope .. '\\0' .. padded(tonumber(due)) .. conditions
  redis.call('HSET', HINTS, member, hint)
  redis.call('ZADD', DUE, '0', placeOf(hint, member))
end
`;

/** Adds hints, each of which also covers the one that it replaces. ARGV, per hint: run, thread, scope, due time, epoch, permit. */
export const addHints: string = `${hintPrelude}
local now, replies = table.concat(redis.call('TIME'), ' '), {}
for i = 1, #ARGV, 6 do
  local run, thread, scope, due, epoch, permit = unpack(ARGV, i, i + 5)
  local old = removeHint(memberOf(run, thread))
  if old then
    local oldDue, oldEpoch, oldPermit = parseHint(old)
    due, epoch, permit = math.min(tonumber(due), tonumber(oldDue)), maxOf(epoch, oldEpoch), maxOf(permit, oldPermit)
  end
  putHint(memberOf(run, thread), scope, due, ' ' .. epoch .. ' ' .. permit .. ' ' .. now)
  replies[#replies + 1] = 1
end
return replies
`;

/**
 * Lists the hints that are due, earliest first. ARGV: scope, time, cursor or "", count. Returns rows of [cursor, hint, epoch,
 * permit, "1" if the permit has expired], and the time of the next hint or "".
 */
export const listHints: string = `${hintPrelude}
local scope, nowMs, cursor, count = ARGV[1], tonumber(ARGV[2]), ARGV[3], tonumber(ARGV[4])
local from = cursor == '' and '[' .. scope .. '\\0' or '(' .. cursor
local now, rows = tonumber(redis.call('TIME')[1]), {}
for i, place in ipairs(redis.call('ZRANGEBYLEX', DUE, from, '(' .. scope .. '\\1', 'LIMIT', '0', int(count + 1))) do
  local due, member = string.match(place, '%z(%d+)%z(.*)')
  if i > count or tonumber(due) > nowMs then return {rows, due} end
  local hint = redis.call('HGET', HINTS, member)
  local _, epoch, permit, seconds = parseHint(hint)
  rows[i] = {place, hint, epoch, permit, now - tonumber(seconds) >= ${maxPermitSeconds} and '1' or ''}
end
return {rows, ''}
`;

/** Corrects the hints that have not changed. ARGV, per hint: run, thread, the hint as listed, scope, due time or "" to remove it. */
export const correctHints: string = `${hintPrelude}
local replies = {}
for i = 1, #ARGV, 5 do
  local run, thread, listed, scope, due = unpack(ARGV, i, i + 4)
  local member = memberOf(run, thread)
  if redis.call('HGET', HINTS, member) == listed then
    removeHint(member)
    if due ~= '' then putHint(member, scope, due, string.match(listed, '%z%d+(.*)')) end
  end
  replies[#replies + 1] = 1
end
return replies
`;

/** Functions for the thread's side of a hint. Requires `threadPrelude`. */
export const permitHelpers: string = `
local function nextPermit() return (tonumber(redis.call('HGET', HEAD, 'revoked')) or 0) + 1 end
local function revokePermit(permit)
  if tonumber(permit) >= nextPermit() then redis.call('HSET', HEAD, 'revoked', permit) end
end
-- Returns the reply that asks for a hint, unless the caller has added one or the run is due by then already. The proof of a hint includes
-- the run's ticket, because deleting a run removes its hint, and a later run may reuse its ID.
local function requireHint(proof, run, runState, scope, due)
  local storedDue = tonumber(runState[${field.dueMs}] or '')
  if storedDue and storedDue <= tonumber(due or '0') then return end
  local permit = int(nextPermit())
  local expected = runState[${field.ticket}] .. ' ' .. permit
  if proof ~= expected then return {'unhinted', expected, run, scope, permit} end
end
`;
