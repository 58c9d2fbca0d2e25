/**
 * Scripts for a thread's messages (P38, P39), which live in the thread's own keys and are therefore deleted with it.
 *
 * In the data hash, `key:<key>` is "<number> <bytes> <ID of the sending call>" for as long as the key is remembered, `msg:<key>` is the
 * data of an unconsumed message, and `reply:<key>` the reply to a consumed one. `sent` and `consumed` count messages, and `bytes` is the
 * size of the unconsumed ones. The order set has "m<number><key>" for each unconsumed message, and "k<number of its consumption><key>"
 * for each remembered key. Those numbers have 16 digits.
 */
import {
  maxUnconsumedBytes,
  maxUnconsumedMessages,
  minRememberedKeys,
} from "../../../src/run/store/wait-store-interface.ts";
import { stateField as field } from "../codec/run-records.ts";
import { permitHelpers } from "./due-hints.ts";
import { maxReplyBytes, threadPrelude } from "./helpers.ts";

/** A claim returns no more mail than this, because many claims can share one REST response. */
const maxClaimMailBytes = 16 * 1024;

/** Defines `readMessages`, which returns the count of messages, key-data pairs, and a cursor if some did not fit. */
const readMessagesHelper = `
local function readMessages(cursor, maxBytes)
  local sent, messages, size = redis.call('HGET', DATA, 'sent'), {}, 0
  if not sent then return {'0', messages} end
  for i, name in ipairs(membersWithPrefix('m', cursor)) do
    local key = string.sub(name, 18)
    local data = redis.call('HGET', DATA, 'msg:' .. key)
    size = size + #key + #data
    if i > 1 and size > maxBytes then return {sent, messages, cursor} end
    messages[i], cursor = {key, data}, name
  end
  return {sent, messages}
end
`;

/** Defines `claimMail`, which returns the thread's whole mail, or false if it is large. Requires `threadPrelude`. */
export const claimMailHelper: string = `
local function claimMail()
  local bytes = redis.call('HGET', DATA, 'bytes')
  if not bytes then return {'0', {}} end
  ${readMessagesHelper}
  return tonumber(bytes) <= ${maxClaimMailBytes} and readMessages(nil, math.huge)
end
`;

/** Defines `consume`, whose reply is "" for none. Its first write is a deletion. Requires `threadPrelude`. */
export const consumeHelper: string = `
local function consume(key, reply)
  if redis.call('HDEL', DATA, 'msg:' .. key) == 0 then return end
  local number, bytes = string.match(redis.call('HGET', DATA, 'key:' .. key), '^(%d+) (%d+)')
  redis.call('ZREM', ORDER, 'm' .. padded(tonumber(number)) .. key)
  redis.call('HINCRBY', DATA, 'bytes', int(0 - bytes))
  local consumed = redis.call('HINCRBY', DATA, 'consumed', 1)
  redis.call('ZADD', ORDER, '0', 'k' .. padded(consumed) .. key)
  if reply ~= '' then redis.call('HSET', DATA, 'reply:' .. key, reply) end
  if consumed <= ${minRememberedKeys} then return end
  local oldest = membersWithPrefix('k', nil, 1)[1]
  redis.call('ZREM', ORDER, oldest)
  redis.call('HDEL', DATA, 'key:' .. string.sub(oldest, 18), 'reply:' .. string.sub(oldest, 18))
end
`;

/**
 * Stores a message, and makes its run due as `receiveMessage` does. ARGV: the proof of a hint or "", "1" if the caller has indexed the
 * thread, run or "", key, topic, data, its size, time, "1" to ignore the limits, the call's ID. Returns a verdict and the named run's
 * status.
 */
export const send: string = `${threadPrelude}${permitHelpers}
local proof, isIndexed, named, key, topic, data, size, at, ignoresLimits, callId = unpack(ARGV)
local active, tickets, touched, oldTouched = unpack(redis.call('HMGET', HEAD, 'active', 'tickets', 'touched', 'was'))
local run = named ~= '' and named or active
local runState = run and stateOf(run)
local status = named ~= '' and runState and runState[${field.status}]
local pause = runState and (runState[${field.pause}] or '') ~= '' and cjson.decode(runState[${field.pause}])
local known, sent, consumed, bytes = unpack(redis.call('HMGET', DATA, 'key:' .. key, 'sent', 'consumed', 'bytes'))
if named ~= '' and not pause and (not status or isTerminal(status)) then
  return {status and known and redis.call('HEXISTS', DATA, 'msg:' .. key) == 0 and 'duplicate' or 'ended', status}
end
if known then return {string.match(known, '^%d+ %d+ (.*)') == callId and 'stored' or 'duplicate', status} end
sent, bytes = (tonumber(sent) or 0) + 1, (tonumber(bytes) or 0) + size
local isFull = sent - (tonumber(consumed) or 0) > ${maxUnconsumedMessages} or bytes > ${maxUnconsumedBytes}
if isFull and ignoresLimits == '' then return {'full'} end
if not touched and isIndexed == '' then return {'unindexed'} end
local wakes = false
for _, awaited in ipairs(pause and runState[${field.dueMs}] ~= '0' and pause.topics or {}) do wakes = wakes or awaited == topic end
if wakes then
  local refusal = requireHint(proof, run, runState, pause.scope)
  if refusal then return refusal end
  runState[${field.revision}], runState[${field.dueMs}] = int(runState[${field.revision}] + 1), '0'
  redis.call('HSET', DATA, 'state:' .. run, encodeList(runState))
end
redis.call('HSET', DATA, 'key:' .. key, int(sent) .. ' ' .. size .. ' ' .. callId, 'msg:' .. key, data, 'sent', int(sent), 'bytes', int(bytes))
redis.call('ZADD', ORDER, '0', 'm' .. padded(sent) .. key)
redis.call('HSET', HEAD, 'tickets', tickets or '0', 'touched', maxOf(maxOf(touched, oldTouched), at))
return {'stored', status}
`;

/** Reads a page of the unconsumed messages. ARGV: cursor, unless it is the first page. */
export const readMail: string = `${threadPrelude}${readMessagesHelper}
return readMessages(ARGV[1], ${maxReplyBytes})
`;

export const listConsumedKeys: string = `${threadPrelude}
local keys = {}
for i, name in ipairs(membersWithPrefix('k')) do keys[i] = string.sub(name, 18) end
return keys
`;

/** ARGV: key. */
export const readReply: string = "return redis.call('HGET', KEYS[2], 'reply:' .. ARGV[1])";

/** Replaces the data of an unconsumed message. ARGV: key, data, its size. */
export const replaceMessage: string = `${threadPrelude}
local key, data, size = unpack(ARGV)
if redis.call('HEXISTS', DATA, 'msg:' .. key) == 0 then return 0 end
local number, oldSize, callId = string.match(redis.call('HGET', DATA, 'key:' .. key), '^(%d+) (%d+) (.*)')
redis.call('HSET', DATA, 'key:' .. key, number .. ' ' .. size .. ' ' .. callId, 'msg:' .. key, data)
redis.call('HINCRBY', DATA, 'bytes', int(size - oldSize))
return 1
`;

/** Consumes a message and deletes its reply, even when Redis is out of memory. ARGV: key. */
export const eraseMessage: string = `${threadPrelude}${consumeHelper}
consume(ARGV[1], '')
return redis.call('HDEL', DATA, 'reply:' .. ARGV[1])
`;
