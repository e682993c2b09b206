quorate_layer(bench THROWS
  SUBFOLDERS cluster common core kv locks measure queues tasks
  DEPENDS programs/cli programs/system clients/include/quorate clients/http clients/embedded os
          state meta coherence wal node kv)
quorate_program(quorate-bench bench_main.cc bench)
add_dependencies(benches quorate-bench)

# The page of the report is text inside the program. `npm run build` in web/ generates it.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS measure/gen/report.html)
file(READ measure/gen/report.html QUORATE_REPORT_PAGE)
configure_file(measure/report_page.cc.in ${CMAKE_BINARY_DIR}/gen/report_page.cc @ONLY)
target_sources(bench PRIVATE ${CMAKE_BINARY_DIR}/gen/report_page.cc)
