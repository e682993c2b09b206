add_test(NAME coherence.model COMMAND ${CMAKE_CURRENT_LIST_DIR}/model/check)
set_tests_properties(coherence.model PROPERTIES SKIP_RETURN_CODE 77 TIMEOUT 600)
