quorate_layer(bench THROWS
  SUBFOLDERS cluster common core kv locks queues tasks
  DEPENDS programs/cli programs/system clients/include/quorate clients/http clients/embedded os
          state meta coherence wal node kv)
quorate_program(quorate-bench bench_main.cc bench)
add_dependencies(benches quorate-bench)
