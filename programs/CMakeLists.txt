# The programs. See cmake/layers.cmake for the functions, and docs/internals/layers.md for the
# layers.

# ---- quorate-stream, which is built only if DuckDB is available ---------------------------------

quorate_layer(programs/stream THROWS
  PARTS metrics operators connectors connectors/kafka connectors/cluster python checkpoint plan
        flink job worker
  DEPENDS programs/stream/kernel programs/system clients/include/quorate clients/cpp clients/http
          os verb service/stream
  LIBRARIES rdkafka zstd)
quorate_layer(programs/stream/kernel THROWS SUBFOLDERS flink LIBRARIES duckdb)
if(TARGET duckdb)
  add_subdirectory(stream/python)
  quorate_program(quorate-stream stream/stream_main.cc programs/stream)
  # The package has DuckDB in ../lib/quorate (tools/package).
  set_target_properties(quorate-stream PROPERTIES BUILD_RPATH_USE_ORIGIN ON
                        BUILD_RPATH "$ORIGIN/../lib/quorate")
  add_dependencies(tests quorate-stream)
endif()

# ---- quorate, and quorate-dev, which has only the server ----------------------------------------

quorate_layer(programs/quorate COLD
  DEPENDS programs/dev programs/server programs/backup programs/worker programs/cli/commands
          programs/cli programs/system clients/http verb server)
quorate_layer(programs/dev COLD DEPENDS programs/server programs/system server)
quorate_program(quorate quorate/quorate_main.cc programs/quorate)
quorate_program(quorate-dev dev/dev_main.cc programs/dev)
foreach(program IN ITEMS quorate quorate-dev)
  target_link_libraries(${program} PRIVATE jemalloc)
  add_dependencies(tests ${program})
endforeach()

quorate_layer(programs/server COLD
  DEPENDS programs/cli programs/system clients/http server listener node os state redis/lua)
quorate_layer(programs/backup COLD
  DEPENDS programs/cli/commands programs/cli programs/system clients/http env os raft state verb
          meta coherence redis redis/wire kv kv/frontend ${services} server
  LIBRARIES zstd)
quorate_layer(programs/worker COLD
  DEPENDS programs/cli programs/runner programs/runner/plan programs/system clients/http
          service/task
  LIBRARIES zlib)
quorate_layer(programs/cli/commands COLD
  SUBFOLDERS migrate
  DEPENDS programs/cli programs/system clients/http env verb meta redis redis/wire kv kv/frontend
          ${services} ${service_frontends})
quorate_layer(programs/cli COLD DEPENDS programs/system clients/http verb)
quorate_layer(programs/runner COLD THROWS
  SUBFOLDERS adapter
  DEPENDS programs/runner/plan programs/system
  LIBRARIES boost)
add_subdirectory(runner)
quorate_layer(programs/runner/plan PURE COLD)

# ---- quorate-sim --------------------------------------------------------------------------------

quorate_layer(programs/sim WARM
  SUBFOLDERS workloads
  DEPENDS programs/sim/world programs/system env raft state verb meta coherence redis redis/wire
          redis/lua wal rpc node kv ${services} listener resp resp/protocol)
quorate_program(quorate-sim sim/sim_main.cc programs/sim)
add_dependencies(tests quorate-sim)
quorate_layer(programs/sim/world DEPENDS env raft state meta coherence wal rpc node)
add_subdirectory(sim/world)

# ---- quorate-wal-dump ---------------------------------------------------------------------------

quorate_layer(programs/wal_dump COLD DEPENDS programs/system wal)
quorate_program(quorate-wal-dump wal_dump/wal_dump_main.cc programs/wal_dump)
add_dependencies(tests quorate-wal-dump)

# ---- shared by all programs ---------------------------------------------------------------------

quorate_layer(programs/system COLD)
