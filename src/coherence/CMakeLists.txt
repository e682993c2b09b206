add_test(NAME coherence.model_of_one_term COMMAND ${CMAKE_CURRENT_LIST_DIR}/model/check 1)
add_test(NAME coherence.model COMMAND ${CMAKE_CURRENT_LIST_DIR}/model/check 2)
set_tests_properties(coherence.model_of_one_term coherence.model PROPERTIES SKIP_RETURN_CODE 77)
set_tests_properties(coherence.model PROPERTIES LABELS soak)
