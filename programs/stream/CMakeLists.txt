# The package has DuckDB in ../lib/quorate (tools/package).
set_target_properties(quorate-stream PROPERTIES BUILD_RPATH_USE_ORIGIN ON
                      BUILD_RPATH "$ORIGIN/../lib/quorate")
