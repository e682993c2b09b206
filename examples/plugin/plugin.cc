// SPDX-License-Identifier: Apache-2.0
// A plugin that counts its runs in an embedded node.
#include <quorate/client.h>
#include <quorate/database.h>
#include <quorate/locks.h>
#include <quorate/queue.h>

#include <boost/context/fiber.hpp>
#include <lua5.1/lua.hpp>

#include "base/status.h"

namespace {

// Computes the number 1 with the plugin's own Lua, on its own fiber.
int64_t step() {
  lua_State* const lua = luaL_newstate();
  boost::context::fiber([lua](boost::context::fiber&& caller) {
    (void)luaL_dostring(lua, "return 3 - 2");
    return std::move(caller);
  }).resume();
  const int64_t number = lua_tointeger(lua, -1);
  lua_close(lua);
  return number;
}

}  // namespace

// Returns the number of runs so far, or -1.
extern "C" int64_t count_run(const char* directory) {
  const auto database = quorate::Database::open(
      {.directory = directory, .settings = {{"resp.listen", "127.0.0.1:0"}}});
  RETURN_IF_ERROR(database);
  const auto runs = (*database)->increment("runs", step(), {.timeout = std::chrono::minutes(1)});
  RETURN_IF_ERROR(runs);
  // This script runs in the node's Lua.
  const auto client = quorate::Client::connect(
      {.nodes = {"127.0.0.1:" + std::to_string((*database)->resp_port())}});
  RETURN_IF_ERROR(client);
  const auto reply =
      (*client)
          ->write({"EVAL", "return tonumber(redis.call('GET', KEYS[1]))", "1", "runs"}, 3)
          .wait();
  RETURN_IF_ERROR(reply);
  return reply->integer;
}
