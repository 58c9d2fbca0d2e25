/**
 * Lua functions shared by the scripts. A server that is out of memory or read-only rejects a script only at its first
 * write, so no script is partly applied (https://redis.io/docs/latest/develop/programmability/eval-intro/). Scripts
 * that free memory start with a deletion, which Redis accepts even when it is full.
 */
import { spanHelpers, tipHelpers } from "./fast-path-thread-tip.ts";

/** Numbers are stored as strings. Zero-padding makes their lexicographic order match their numeric order. */
export const numberHelpers = `
local function int(n) return string.format('%.0f', n) end
local function padded(n) return string.format('%016.0f', n) end
local function maxOf(a, b)
  if not a or a == '' then return b end
  if not b or b == '' then return a end
  return tonumber(a) >= tonumber(b) and a or b
end
`;

/**
 * Reads and writes JSON lists with `false` standing in for `null`, so that cjson never sees a null: Upstash's Lua reportedly has
 * no `cjson.null` and drops such items. An even number of unescaped quotes before `,null` means that it is outside any string.
 * The first item must not be null.
 */
export const jsonLists = `
local function decodeList(json)
  local quotes, from = 0, 1
  local withoutNulls = string.gsub(json, '(),null', function(at)
    local unescaped = string.gsub(string.sub(json, from, at), '\\\\.', '')
    local _, count = string.gsub(unescaped, '"', '')
    quotes, from = quotes + count, at
    return quotes % 2 == 0 and ',false' or ',null'
  end)
  return cjson.decode(withoutNulls)
end
local function encodeList(list)
  local items = {}
  for i = 1, #list do items[i] = list[i] and cjson.encode(list[i]) or 'null' end
  return '[' .. table.concat(items, ',') .. ']'
end
`;

/** The prelude for scripts that access a thread's head. KEYS: head, data, order. */
export const headPrelude: string = `${numberHelpers}${jsonLists}
local HEAD, DATA, ORDER = KEYS[1], KEYS[2], KEYS[3]
${tipHelpers}`;

/** Defines `putWrite`, which stores a pending write. Requires DATA and ORDER. */
export const putWriteHelper = `
local function putWrite(name, value)
  redis.call('HSET', DATA, 'w:' .. name, value)
  redis.call('ZADD', ORDER, '0', 'w' .. name)
end`;

/**
 * Functions for run records and task writes. Requires `headPrelude`. See `stateField` for the positions in a state
 * list.
 */
export const recordHelpers: string = `
local function isTerminal(status) return status ~= 'queued' and status ~= 'running' end
local function stateOf(run)
  local raw = redis.call('HGET', DATA, 'state:' .. run)
  return raw and decodeList(raw)
end
local function record(run)
  local stored = redis.call('HMGET', DATA, 'spec:' .. run, 'state:' .. run, 'lease:' .. run, 'tip', 'inline:' .. run)
  if not stored[2] then return false end
  local head = redis.call('HMGET', HEAD, 'active', 'seq')
  local _, tipSeq = readTip(stored[4])
  return {stored[1], stored[2], stored[3] or '0', head[1] == run and '1' or '0', maxOf(head[2], tipSeq) or '0', stored[5] or '0'}
end
local function membersWithPrefix(prefix, from, count)
  local lo = from and '(' .. from or '[' .. prefix
  local hi = '(' .. string.sub(prefix, 1, -2) .. string.char(string.byte(prefix, -1) + 1)
  if count then return redis.call('ZRANGEBYLEX', ORDER, lo, hi, 'LIMIT', 0, count) end
  return redis.call('ZRANGEBYLEX', ORDER, lo, hi)
end
${putWriteHelper}
local function dropWrites(name)
  for _, write in ipairs(membersWithPrefix('w' .. name .. '\\0')) do
    redis.call('HDEL', DATA, 'w:' .. string.sub(write, 2))
    redis.call('ZREM', ORDER, write)
  end
end
`;

/**
 * Defines `release`, which removes an ended run from the queue (members are "q", a 16-digit ticket, NUL and the run
 * ID). If the run was active, it also clears the claim, saves the head and activates the next run. Requires
 * `headPrelude`.
 */
export const releaseHelper = `
local function release(head, run, ticket)
  redis.call('ZREM', ORDER, 'q' .. padded(ticket) .. '\\0' .. run)
  if head.active ~= run then return end
  head.nonce = ''
  writeHead(head)
  redis.call('HDEL', DATA, 'tip')
  local waiting = head.tickets ~= '1' and redis.call('ZRANGEBYLEX', ORDER, '[q', '(r', 'LIMIT', '0', '1')[1]
  if waiting then redis.call('HSET', HEAD, 'active', string.sub(waiting, 19))
  else redis.call('HDEL', HEAD, 'active') end
end
`;

export const threadPrelude: string = `${headPrelude}${recordHelpers}`;

/** A reply holds at most this much stored data, unless one value is larger. Upstash refuses replies over 10 MB. */
export const maxReplyBytes: number = 1024 * 1024;

export const readPrelude: string = `${threadPrelude}${spanHelpers}
local MAX_REPLY = ${maxReplyBytes}
local function checkpointKey(header) return header[1] .. '\\0' .. header[2] end
-- Finds the latest commit that wrote this checkpoint. The engine's checkpoint IDs end in '.<step>', and fast-path
-- commits whose number is step + 1 omit the lookup field.
local function seqOf(name)
  local named, step = redis.call('HGET', DATA, 'n:' .. name), string.match(name, '^%z.*%.(%d+)$')
  local derived = step and int(step + 1)
  local meta = derived and redis.call('HGET', DATA, 'm:' .. derived)
  if meta and checkpointKey(headerOf(meta)) == name and isVisible(meta, derived, redis.call('HGET', HEAD, 'seq')) then return maxOf(named, derived) end
  return named
end
-- Extracts the values that encodeMetaWithValues() inlined in a commit's meta.
local function inlinedValues(meta)
  local from = meta and string.find(meta, '\\n', 1, true) + 2
  return from and string.byte(meta, from - 1) == 0 and string.sub(meta, from, string.find(meta, '\\0', from, true) - 1)
end
-- Reads the values of commits ('v:<seq>') and task writes ('w:<name>') until the reply, which has 'size' bytes already, is
-- full. Returns name-value pairs for those that exist, and the names that did not fit.
local function readParts(names, size)
  local found, at, largest = {}, 1, 0
  while at <= #names do
    -- The sizes seen so far limit how much is loaded in vain.
    local count = at == 1 and 8 or math.max(1, math.min(at * 8, 1000, math.floor((MAX_REPLY - size) / (largest + 1))))
    for _, value in ipairs(redis.call('HMGET', DATA, unpack(names, at, math.min(at + count - 1, #names)))) do
      local name = names[at]
      if not value and string.sub(name, 1, 1) == 'v' then
        value = inlinedValues(redis.call('HGET', DATA, 'm:' .. string.sub(name, 3)))
      end
      if value then
        if size > 0 and size + #value > MAX_REPLY then
          local unread = {}
          for i = at, #names do unread[#unread + 1] = names[i] end
          return found, unread
        end
        size, largest = size + #name + #value, math.max(largest, #value)
        found[#found + 1], found[#found + 2] = name, value
      end
      at = at + 1
    end
  end
  return found, {}
end
local added = {}
local function addWriteNames(into, checkpoint)
  if added[checkpoint] then return end
  added[checkpoint] = true
  for _, write in ipairs(membersWithPrefix('w' .. checkpoint .. '\\0')) do into[#into + 1] = 'w:' .. string.sub(write, 2) end
end
-- Returns rows of [seq, meta], the two results of readParts, and the cursor, which moves back if some rows did not fit.
local function page(seqs, cursor)
  local rows, names, sources, requested, size = {}, {}, {}, {}, 0
  for _, seq in ipairs(seqs) do
    local meta = redis.call('HGET', DATA, 'm:' .. seq)
    if meta then
      if size > 0 and size + #meta > MAX_REPLY then
        cursor = rows[#rows][1]
        break
      end
      size = size + #meta
      rows[#rows + 1] = {seq, meta}
      local header = headerOf(meta)
      for _, run in ipairs(header[8]) do
        local first, last = run, run
        if type(run) == 'table' then first, last = run[1], run[2] end
        for source = first, last do
          if not requested[source] then
            requested[source] = true
            sources[#sources + 1] = 'v:' .. int(source)
            -- A name that does not fit is returned too.
            size = size + 16
          end
        end
      end
      addWriteNames(names, checkpointKey(header))
    end
  end
  -- Task writes come first, because a running thread changes them.
  for _, name in ipairs(sources) do names[#names + 1] = name end
  local parts, unread = readParts(names, size)
  return {rows, parts, unread, cursor}
end
`;
