# The stream engine: a program of its own, because it links DuckDB. Part of the build only in the
# preset `stream`; `./dev build stream` fetches DuckDB first.
include(duckdb)

add_subdirectory(kernel)
add_subdirectory(operators)
add_subdirectory(parse)
add_subdirectory(edges)
add_subdirectory(kafka)
quorate_folder(NAME stream DEPS base stream_kernel stream_operators stream_edges stream_kafka)
add_subdirectory(flink)
add_subdirectory(s3)
add_subdirectory(worker)
add_subdirectory(main)
