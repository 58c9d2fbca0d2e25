/**
 * A bar sends the admissions of a run that are on their way back to the index, as their entry may be gone (decision 0027). In a
 * thread's head `bars` counts them, `barred` lists fingerprints of the latest ones' runs, and `barredAt` is the second of the
 * last. A bar that is not listed holds for all runs.
 */
import { openSecondsMax } from "./indexes.ts";

/** With more bars than this between its two steps, an admission of any run begins anew. */
export const listedMax = 256;
/** More runs are barred as all: a list of over 64 bytes takes a tombstone out of Redis' compact encoding. */
export const togetherMax = 12;
const printChars = 5;

/** No id of a deleted run stays behind. Two runs that share a fingerprint cost an admission one more try. */
const fingerprint = `
local function fingerprint(run)
  local sum = 0
  for i = 1, #run do sum = (sum * 257 + string.byte(run, i)) % 65521 end
  return string.format(' %04x', sum)
end
`;

/** `bar(runs)`. */
export const barring: string = `${fingerprint}
local function bar(runs)
  if not runs[1] then return end
  local listed = ''
  if #runs <= ${togetherMax} then
    listed = redis.call('HGET', H, 'barred') or ''
    for _, run in ipairs(runs) do listed = listed .. fingerprint(run) end
  end
  redis.call('HSET', H, 'barred', string.sub(listed, -${listedMax * printChars}), 'barredAt', redis.call('TIME')[1])
  redis.call('HINCRBY', H, 'bars', int(#runs))
end
`;

/** `isBarred(run, count)`: by one of the latest `count` bars. They last as long as an admission may be open. */
export const barred: string = `${fingerprint}
local function isBarred(run, count)
  if count <= 0 then return false end
  local listed, at = unpack(redis.call('HMGET', H, 'barred', 'barredAt'))
  if not at then return true end
  if tonumber(redis.call('TIME')[1]) - tonumber(at) >= ${openSecondsMax} then return false end
  local chars = count * ${printChars}
  return chars > #listed or string.find(listed, fingerprint(run), -chars, true)
end
`;
