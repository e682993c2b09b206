# The server. See cmake/layers.cmake for the functions, and docs/internals/layers.md for the
# layers.
quorate_layer(server COLD
  SUBFOLDERS access backup config console monitors services
  DEPENDS env login os raft wal state verb meta coherence redis redis/wire redis/lua rpc node kv
          kv/frontend ${services} ${service_frontends} compat listener http resp resp/protocol)

# ---- protocols ----------------------------------------------------------------------------------

quorate_layer(compat WARM
  DEPENDS env state verb coherence kv ${services} service/stream/frontend http)
set(protocols env verb kv/frontend listener http resp resp/protocol)
foreach(service IN ITEMS service/task service/stream)
  quorate_layer(${service}/frontend COLD DEPENDS ${service} ${protocols})
endforeach()
foreach(service IN ITEMS service/lock service/queue service/cache)
  quorate_layer(${service}/frontend WARM
    DEPENDS ${service} ${protocols} state meta coherence redis redis/wire redis/lua kv)
endforeach()
quorate_layer(kv/frontend
  DEPENDS kv env state verb meta redis redis/wire redis/lua listener http resp resp/protocol)
quorate_layer(resp
  SUBFOLDERS client commands pubsub
  DEPENDS env state verb meta redis redis/wire redis/lua kv listener resp/protocol)
quorate_layer(resp/protocol DEPENDS env state verb meta redis/wire listener)
quorate_layer(http THROWS DEPENDS env state verb meta listener LIBRARIES zlib zstd)
add_subdirectory(http)
quorate_layer(listener DEPENDS env login state verb meta LIBRARIES boost)

# ---- the node and its I/O -----------------------------------------------------------------------

quorate_layer(os DEPENDS env login LIBRARIES boost uring)
quorate_layer(login DEPENDS env LIBRARIES boost)
quorate_layer(node
  PARTS runtime storage serving replica request cache
  DEPENDS env raft state meta coherence wal rpc
  TEST_DEPENDS kv ${services} programs/sim/world
  LIBRARIES context)
foreach(layer IN ITEMS rpc wal)
  quorate_layer(${layer} DEPENDS env TEST_DEPENDS programs/sim/world LIBRARIES zstd)
endforeach()
quorate_layer(testing THROWS)
target_compile_definitions(testing PRIVATE QUORATE_TREE="${CMAKE_SOURCE_DIR}")
quorate_layer(env)

# ---- state machines -----------------------------------------------------------------------------

quorate_layer(service/cache PURE WARM DEPENDS state verb meta coherence redis kv)
foreach(service IN ITEMS service/task service/stream service/queue service/lock)
  quorate_layer(${service} PURE WARM DEPENDS state verb meta)
endforeach()
quorate_layer(kv PURE
  PARTS verbs machine client
  DEPENDS state verb meta redis redis/wire
  TEST_DEPENDS redis/lua)
quorate_layer(redis/lua THROWS
  DEPENDS redis redis/wire redis/number state
  TEST_DEPENDS kv
  LIBRARIES lua)
target_link_options(redis_lua_test PRIVATE LINKER:--wrap=lua_sethook)  # see gc_stress_test.cc
if(NOT QUORATE_SANITIZE)
  add_test(NAME redis_lua.gc_stress_under_valgrind
           COMMAND valgrind --quiet --error-exitcode=1 --exit-on-first-error=yes
                   $<TARGET_FILE:redis_lua_test>)
  set_tests_properties(redis_lua.gc_stress_under_valgrind PROPERTIES LABELS soak TIMEOUT 7200
                       ENVIRONMENT QUORATE_GC_STRESS=1)
endif()
quorate_layer(redis PURE THROWS
  SUBFOLDERS ordered plain
  DEPENDS state redis/wire redis/number
  TEST_DEPENDS kv redis/lua)
quorate_layer(redis/number)
# All replicas must round alike, so a multiplication and an addition must not be fused.
target_compile_options(redis_number PRIVATE -ffp-contract=off)
quorate_layer(redis/wire PURE)
quorate_layer(meta PURE WARM DEPENDS state verb)
quorate_layer(coherence PURE WARM DEPENDS state)
add_subdirectory(coherence)
quorate_layer(verb PURE DEPENDS state)
add_subdirectory(verb)
quorate_layer(state PURE)
quorate_layer(raft PURE)
quorate_layer(base PURE DEPENDS clients/include/quorate)
# The public headers define Status and Duration, which all layers use.
quorate_layer(clients/include/quorate)
