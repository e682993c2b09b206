set(fuzzed_layers raft state verb meta coherence redis redis/lua redis/wire wal rpc node kv
                  ${services} listener http resp/protocol server programs/backup)
quorate_layer(test/fuzz THROWS TEST_DEPENDS ${fuzzed_layers})
target_compile_definitions(test_fuzz_cases PRIVATE QUORATE_IS_RELEASE=$<CONFIG:Release>)
add_test(NAME test_fuzz.all_attacks COMMAND test_fuzz_test --gtest_filter=attacks.*)
set_tests_properties(test_fuzz.all_attacks PROPERTIES LABELS soak TIMEOUT 7200
                     ENVIRONMENT QUORATE_ALL_ATTACKS=1)

# The targets are test code. In the preset `fuzz` they also get the main() of libFuzzer.
if(QUORATE_SANITIZE STREQUAL "fuzzer")
  add_executable(quorate-fuzz)
  quorate_link(quorate-fuzz test/fuzz testing ${fuzzed_layers})
  target_link_libraries(quorate-fuzz PRIVATE test_fuzz_cases -lgtest)
  set_target_properties(quorate-fuzz PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
  target_link_options(quorate-fuzz PRIVATE -fsanitize=fuzzer)
endif()
