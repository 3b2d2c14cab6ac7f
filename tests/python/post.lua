-- For wrk: posts a body to the actors of a range of keys, one after the other.
-- usage: wrk --script post.lua URL -- BODY FIRST_KEY ACTORS

local requests, last = {}, 0

function init(args)
   for actor = 1, tonumber(args[3]) do
      local path = string.format("/actors/account/%d/ask", tonumber(args[2]) + actor - 1)
      requests[actor] = wrk.format("POST", path, { ["Content-Type"] = "application/json" }, args[1])
   end
end

function request()
   last = last % #requests + 1
   return requests[last]
end

-- There is no `response`, because wrk would then spend its time in Lua. It counts every status from 400 on as an error.
function done(summary)
   local errors = summary.errors
   local failed = errors.status + errors.connect + errors.read + errors.write
   print(summary.requests - errors.status, failed, summary.duration)
end
