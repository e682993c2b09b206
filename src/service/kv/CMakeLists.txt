target_link_libraries(quorate-kv-bench PRIVATE -lbenchmark)
