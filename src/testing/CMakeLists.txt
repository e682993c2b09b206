target_compile_definitions(testing PRIVATE QUORATE_TREE="${CMAKE_SOURCE_DIR}")
