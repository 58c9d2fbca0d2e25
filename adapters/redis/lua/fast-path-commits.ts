/**
 * Fast-path scripts that commit ordinary supersteps for many threads at once (see fast-path-thread-tip.ts). They accept a subset
 * of what the general commit script accepts, with the same effect. For a commit that they skip they write nothing and
 * return 0, or -1 if the thread may be on another server. The general script then determines the cause.
 */
import { stateField as field } from "../codec/run-records.ts";
import { tipHelpers } from "./fast-path-thread-tip.ts";
import { jsonLists, numberHelpers, putWriteHelper, releaseHelper } from "./helpers.ts";

/** Defines `nextTipTime`, which returns the new tip's timestamp, or nil if the current tip is not the expected one. */
const nextTipTimeHelper = `
local function nextTipTime(tip, before, at)
  if not tip or string.find(tip, before, 1, true) ~= 1 then return end
  local latest = string.sub(tip, #before + 1)
  return latest ~= '' and latest - at > 0 and latest or at
end
`;

/**
 * KEYS: each thread's data hash and order set. ARGV, per commit: expected tip, new tip, time, the name and value of a pending
 * write (empty if there is none), field count, fields. Returns 1 if committed, or -1 if there is no tip.
 */
export const commitSteps: string = `${nextTipTimeHelper}
local DATA, ORDER
${putWriteHelper}
local replies, from = {}, 1
for i = 1, #KEYS / 2 do
  DATA, ORDER = unpack(KEYS, i * 2 - 1, i * 2)
  local before, after, at, writeName, write, count = unpack(ARGV, from, from + 5)
  local fields = from + 6
  from = fields + count
  local tip = redis.call('HGET', DATA, 'tip')
  at = nextTipTime(tip, before, at)
  if at then redis.call('HSET', DATA, 'tip', after .. at, unpack(ARGV, fields, from - 1)) end
  if at and writeName ~= '' then putWrite(writeName, write) end
  replies[i] = at and 1 or tip and 0 or -1
end
return replies
`;

/**
 * Commits the final supersteps of runs. KEYS: each thread's three keys. ARGV, per commit: expected tip, commit ID, seq,
 * time, checkpoint, run, status, outcome, field count, fields. Returns the run's admission token, or -1 if the thread
 * is missing.
 */
export const commitFinalSteps: string = `${numberHelpers}${jsonLists}
local HEAD, DATA, ORDER
${tipHelpers}${releaseHelper}${nextTipTimeHelper}
local replies, from = {}, 1
for i = 1, #KEYS / 3 do
  HEAD, DATA, ORDER = unpack(KEYS, i * 3 - 2, i * 3)
  local before, id, seq, at, checkpoint, run, status, outcome, count = unpack(ARGV, from, from + 8)
  local fields = from + 9
  from = fields + count
  local tip, state = unpack(redis.call('HMGET', DATA, 'tip', 'state:' .. run))
  local listed, tickets, touched, active = unpack(redis.call('HMGET', HEAD, 'seq', 'tickets', 'touched', 'active'))
  at = nextTipTime(tip, before, at)
  if at and active == run then
    local runState = decodeList(state)
    runState[${field.status}] = status
    runState[${field.revision}] = int(runState[${field.revision}] + 1)
    runState[${field.outcome}] = outcome
    redis.call('HSET', DATA, 'state:' .. run, encodeList(runState), unpack(ARGV, fields, from - 1))
    local head = {commit = id, seq = seq, checkpoint = checkpoint, run = run, touched = maxOf(touched, at), active = run,
      tickets = tickets, unlisted = (listed or 0) + 1}
    release(head, run, runState[${field.ticket}])
    replies[i] = runState[${field.token}] or ''
  else replies[i] = tickets and 0 or -1 end
end
return replies
`;
