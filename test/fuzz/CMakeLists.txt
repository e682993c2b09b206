# The targets are test code. In the preset `fuzz` they also get the main() of libFuzzer.
if(QUORATE_SANITIZE STREQUAL "fuzzer")
  add_executable(quorate-fuzz)
  quorate_link(quorate-fuzz ${layer} testing ${tests_of_row_${row}})
  target_link_libraries(quorate-fuzz PRIVATE test_fuzz_cases -lgtest)
  target_link_options(quorate-fuzz PRIVATE -fsanitize=fuzzer)
endif()
