/**
 * Scripts for the store-wide indexes of runs and threads, which share one hash tag. KEYS: runs, live, open, threads, touched,
 * inline, relisted, due, hints, repair.
 *
 * A run's index entry is written before its record, so every record has an entry; the record is the source of truth.
 * Each admission adds a token to `open`, stored as `<seconds>[!<mark>] <token> …`. The admission that created the
 * record keeps its token until the run ends, and the others until they return. An entry with tokens may be about to get
 * a record, so it can be evicted only after adding a barrier against those admissions. A wake-up adds a token too,
 * which replaces the one in the record, so that a late release of the earlier token cannot remove the run from `live`.
 */
import { numberHelpers } from "./helpers.ts";

/** An admission pending for longer than this is assumed to have crashed, and its entry may be evicted. */
export const maxPendingSeconds = 3_600;

/** Starts the token of a wake-up. */
export const wakeTokenPrefix = "~";

export const indexPrelude: string = `${numberHelpers}
local RUNS, LIVE, PENDING, THREADS, TOUCHED, IN_LINE, RELISTED, DUE, HINTS, REPAIR = unpack(KEYS)
local function memberOf(run, thread) return run .. '\\0' .. thread end
local function removeUnfinished(members)
  redis.call('ZREM', LIVE, unpack(members))
  redis.call('ZREM', IN_LINE, unpack(members))
  redis.call('HDEL', RELISTED, unpack(members))
end
local function threadOf(run)
  local found = redis.call('ZRANGEBYLEX', RUNS, '[' .. run .. '\\0', '(' .. run .. '\\1', 'LIMIT', '0', '1')[1]
  return found and string.sub(found, #run + 2)
end
local function withoutToken(pending, token)
  local from, to = string.find(pending, ' ' .. token, 1, true)
  return from and token ~= '' and string.sub(pending, 1, from - 1) .. string.sub(pending, to + 1) or pending
end
-- Returns the pending admissions by run, and the list of runs. Each run's arguments start with its ID.
local function readPending(argsPerRun)
  local runs, pendingByRun = {}, {}
  for i = 1, #ARGV, argsPerRun do runs[#runs + 1] = ARGV[i] end
  for i, pending in ipairs(redis.call('HMGET', PENDING, unpack(runs))) do pendingByRun[runs[i]] = pending end
  return pendingByRun, runs
end
local function isExpired(pending)
  local since = tonumber(string.match(pending, '^%d+'))
  return not since or tonumber(redis.call('TIME')[1]) - since >= ${maxPendingSeconds}
end
`;

/** Defines `removeHint`, which deletes a run's hint (see due-hints.ts) and returns what it was. Requires `indexPrelude`. */
export const removeHintHelper = `
local function placeOf(hint, member) return string.match(hint, '^%Z*%z%d+') .. '\\0' .. member end
local function removeHint(member)
  local hint = redis.call('HGET', HINTS, member)
  if not hint then return end
  redis.call('HDEL', HINTS, member)
  redis.call('ZREM', DUE, placeOf(hint, member))
  return hint
end
`;

/** A longer token list is replaced by `*`, which is released only by expiry. */
const maxTokenListChars = 512;

/**
 * Adds index entries. ARGV, per admission: run, thread, token, time, token to replace or "". Returns, per admission, 0
 * or the ID of a different thread that already owns the run.
 */
export const reserve: string = `${indexPrelude}
local now, replies, positions, pendingByRun, runs, threads, times = redis.call('TIME')[1], {}, {}, {}, {}, {}, {}
local stored = readPending(5)
for i = 1, #ARGV, 5 do
  local run, thread, token, at, replaced = unpack(ARGV, i, i + 4)
  local before = positions[run]
  local known = before and threads[before] or threadOf(run)
  if known and known ~= thread then replies[#replies + 1] = known
  else
    local pending = before and pendingByRun[before] or stored[run]
    local tokens = pending and withoutToken(string.match(pending, ' .*') or '', replaced) or ''
    if not string.find(tokens, ' ' .. token, 1, true) then tokens = tokens .. ' ' .. token end
    if #tokens > ${maxTokenListChars} then tokens = ' *' end
    local n = #runs + 2
    pendingByRun[n - 1], pendingByRun[n], runs[n - 1], runs[n] = run, now .. tokens, '0', memberOf(run, thread)
    threads[n - 1], threads[n], times[n - 1], times[n] = '0', thread, at, thread
    replies[#replies + 1], positions[run] = 0, n
  end
end
if runs[1] then
  redis.call('HSET', PENDING, unpack(pendingByRun))
  redis.call('ZADD', RUNS, unpack(runs))
  redis.call('ZADD', LIVE, unpack(runs))
  redis.call('ZADD', THREADS, unpack(threads))
  redis.call('ZADD', TOUCHED, 'NX', unpack(times))
end
return replies
`;

/**
 * Marks entries for eviction. ARGV: thread, "bar" to include entries with pending admissions, token to release or "", a
 * fresh ID, runs. Returns run-mark pairs.
 *
 * An existing mark is reused so that concurrent evictions do not cancel each other. A new mark includes the server
 * time, so a duplicated call cannot restore a cleared mark. The first write is a deletion, so the script also runs when
 * Redis is out of memory.
 */
export const mark: string = `${indexPrelude}
local thread, mode, token = ARGV[1], ARGV[2], ARGV[3]
local fresh, marked = '!' .. table.concat(redis.call('TIME'), '.') .. ARGV[4], {}
for i = 5, #ARGV do
  local run = ARGV[i]
  if redis.call('ZSCORE', RUNS, memberOf(run, thread)) then
    local pending = redis.call('HGET', PENDING, run) or '0'
    local since, mark, tokens = string.match(withoutToken(pending, token), '^(%d*)(%S*)(.*)')
    if mode == 'bar' or tokens == '' or isExpired(pending) then
      if mark == '' then mark = fresh end
      table.insert(marked, run)
      table.insert(marked, mark)
    end
    if since .. mark .. tokens ~= pending then
      redis.call('HDEL', PENDING, run)
      redis.call('HSET', PENDING, run, since .. mark .. tokens)
    end
  else
    -- Release 0.7 leaves the entries for lines behind when it deletes a run.
    removeUnfinished({memberOf(run, thread)})
  end
end
return marked
`;

/** Deletes the entries that are still marked and returns their count. ARGV: thread, then run-mark pairs. */
export const evict: string = `${indexPrelude}${removeHintHelper}
local count = 0
for i = 2, #ARGV, 2 do
  local run = ARGV[i]
  if string.match(redis.call('HGET', PENDING, run) or '', '^%d*(%S*)') == ARGV[i + 1] then
    redis.call('HDEL', PENDING, run)
    removeUnfinished({memberOf(run, ARGV[1])})
    removeHint(memberOf(run, ARGV[1]))
    count = count + redis.call('ZREM', RUNS, memberOf(run, ARGV[1]))
  end
end
return count
`;

/**
 * Releases admission tokens. An entry stays live while other admissions of its run are pending. ARGV, per admission:
 * run, thread, token ("" releases all admissions, for records without one), "over" if the run has ended or "". Returns 1 per
 * admission, or 0 if others are pending.
 */
export const releaseTokens: string = `${indexPrelude}
local pendingByRun, runs = readPending(4)
local replies, members = {}, {}
for i = 1, #ARGV, 4 do
  local run, thread, token, hasEnded = unpack(ARGV, i, i + 3)
  local pending = withoutToken(pendingByRun[run] or '', token)
  local hasOthers = string.find(pending, token == '' and ' ${wakeTokenPrefix}' or ' ', 1, true) and not isExpired(pending)
  pendingByRun[run] = hasOthers and pending or string.match(pending, '^%d*!%S*')
  if not hasOthers and hasEnded ~= '' then members[#members + 1] = memberOf(run, thread) end
  replies[#replies + 1] = hasOthers and 0 or 1
end
redis.call('HDEL', PENDING, unpack(runs))
for _, run in ipairs(runs) do
  if pendingByRun[run] then redis.call('HSET', PENDING, run, pendingByRun[run]) end
end
if members[1] then removeUnfinished(members) end
return replies
`;

/**
 * Moves entries between `live` and `inline`. ARGV, per run: run, thread, the record's revision, and its admission token to
 * move it to `inline` or "" to move it back. A late move to `inline` does nothing after a move back for a later revision,
 * or once the run ID belongs to another admission.
 */
export const moveEntries: string = `${indexPrelude}
local replies = {}
for i = 1, #ARGV, 4 do
  local run, thread, revision, token = unpack(ARGV, i, i + 3)
  local member = memberOf(run, thread)
  if tonumber(revision) >= (tonumber(redis.call('HGET', RELISTED, member)) or 0) then
    if token == '' and redis.call('ZSCORE', RUNS, member) then
      redis.call('ZREM', IN_LINE, member)
      redis.call('ZADD', LIVE, '0', member)
      redis.call('HSET', RELISTED, member, revision)
    elseif token ~= '' and string.find(redis.call('HGET', PENDING, run) or '', ' ' .. token, 1, true) then
      if redis.call('ZREM', LIVE, member) == 1 then redis.call('ZADD', IN_LINE, '0', member) end
    end
  end
  replies[#replies + 1] = 1
end
return replies
`;

/** Lists runs as live before their wake-ups. ARGV, per run: run, thread, the wake-up's token, the token in the record. */
export const relistPaused: string = `${indexPrelude}
local now, replies = redis.call('TIME')[1], {}
for i = 1, #ARGV, 4 do
  local run, thread, token, replaced = unpack(ARGV, i, i + 3)
  local member = memberOf(run, thread)
  if redis.call('ZSCORE', RUNS, member) then
    local rest = string.match(redis.call('HGET', PENDING, run) or '', '^%d*(.*)')
    redis.call('HSET', PENDING, run, now .. withoutToken(withoutToken(rest, replaced), token) .. ' ' .. token)
    redis.call('ZADD', LIVE, '0', member)
    redis.call('ZREM', IN_LINE, member)
  end
  replies[#replies + 1] = 1
end
return replies
`;

/** Returns the ID of a run's thread. ARGV: run. */
export const find: string = `${indexPrelude}
return threadOf(ARGV[1]) or false
`;

/** ARGV: "all", "live", or "unfinished" to follow a page of `live` with one of `inline`; run ID cursor or ""; count. */
export const listRuns: string = `${indexPrelude}
local from = ARGV[2] == '' and '-' or '[' .. ARGV[2] .. '\\1'
local function pageOf(key) return redis.call('ZRANGEBYLEX', key, from, '+', 'LIMIT', 0, ARGV[3]) end
local members = pageOf(ARGV[1] == 'all' and RUNS or LIVE)
for _, member in ipairs(ARGV[1] == 'unfinished' and pageOf(IN_LINE) or {}) do members[#members + 1] = member end
return members
`;

/** ARGV: thread ID cursor or "", count. */
export const listThreads: string = `${indexPrelude}
return redis.call('ZRANGEBYLEX', THREADS, ARGV[1] == '' and '-' or '(' .. ARGV[1], '+', 'LIMIT', 0, ARGV[2])
`;

/**
 * Lists candidates for expiry. The indexed time may lag behind the thread's own, which is authoritative. ARGV: time,
 * offset, count.
 */
export const listUntouched: string = `${indexPrelude}
return redis.call('ZRANGEBYSCORE', TOUCHED, '-inf', '(' .. ARGV[1], 'LIMIT', ARGV[2], ARGV[3])
`;

/**
 * Records a thread's last use. ARGV: thread, time. The first write is a deletion, so expiry also works when Redis is
 * out of memory.
 */
export const touchThread: string = `${indexPrelude}
redis.call('ZREM', THREADS, ARGV[1])
redis.call('ZADD', THREADS, '0', ARGV[1])
redis.call('ZADD', TOUCHED, 'GT', ARGV[2], ARGV[1])
return 1
`;

/** Removes a thread from the indexes. ARGV: thread. */
export const removeThread: string = `${indexPrelude}
redis.call('ZREM', THREADS, ARGV[1])
redis.call('ZREM', TOUCHED, ARGV[1])
return 1
`;
