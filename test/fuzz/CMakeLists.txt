target_compile_definitions(test_fuzz_cases PRIVATE QUORATE_IS_RELEASE=$<CONFIG:Release>)
add_test(NAME test_fuzz.all_attacks COMMAND test_fuzz_test --gtest_filter=attacks.*)
set_tests_properties(test_fuzz.all_attacks PROPERTIES LABELS soak TIMEOUT 7200
                     ENVIRONMENT QUORATE_ALL_ATTACKS=1)

# The targets are test code. In the preset `fuzz` they also get the main() of libFuzzer.
if(QUORATE_SANITIZE STREQUAL "fuzzer")
  add_executable(quorate-fuzz)
  quorate_link(quorate-fuzz ${layer} testing ${tests_of_row_${row}})
  target_link_libraries(quorate-fuzz PRIVATE test_fuzz_cases -lgtest)
  target_link_options(quorate-fuzz PRIVATE -fsanitize=fuzzer)
endif()
