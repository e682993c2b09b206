# The C++ clients. See cmake/layers.cmake for the functions, and docs/internals/layers.md for the
# layers.
quorate_layer(clients/embedded THROWS
  DEPENDS clients/include/quorate clients/cpp os state coherence kv kv/frontend ${services} listener
          http resp resp/protocol server
  TEST_DEPENDS clients/http programs/sim/world)
add_subdirectory(embedded)
quorate_layer(clients/cpp THROWS
  DEPENDS clients/include/quorate clients/http state service/lock service/queue
  TEST_DEPENDS clients/embedded)
add_subdirectory(cpp/examples)
quorate_layer(clients/http COLD THROWS DEPENDS env verb LIBRARIES boost)
