# The target `duckdb`: the library and the headers under the prefix QUORATE_DUCKDB.
#
# The engine uses DuckDB's internal C++ interface, which changes with each release. So the version
# must match exactly, and the prefix must have all headers, not only duckdb.hpp.
set(duckdb_version 2.0.0)
set(duckdb_advice "Unset QUORATE_DUCKDB and run ./dev build stream, which downloads DuckDB.")

find_file(duckdb_library libduckdb.so PATHS ${QUORATE_DUCKDB} NO_DEFAULT_PATH NO_CACHE
          PATH_SUFFIXES lib/${CMAKE_LIBRARY_ARCHITECTURE} lib64 lib)
if(NOT duckdb_library)
  message(FATAL_ERROR "There is no libduckdb.so in the library folders of ${QUORATE_DUCKDB}. "
                      "${duckdb_advice}")
endif()
if(NOT EXISTS ${QUORATE_DUCKDB}/include/duckdb/planner/binder.hpp)
  message(FATAL_ERROR "${QUORATE_DUCKDB}/include lacks the internal headers of DuckDB, such as "
                      "duckdb/planner/binder.hpp, which the stream engine needs. ${duckdb_advice}")
endif()

execute_process(COMMAND ${Python3_EXECUTABLE} -c [[
import ctypes, sys
version = ctypes.CDLL(sys.argv[1]).duckdb_library_version
version.restype = ctypes.c_char_p
print(version().decode(), end="")]] ${duckdb_library}
                OUTPUT_VARIABLE duckdb_found ERROR_VARIABLE duckdb_found)
if(NOT duckdb_found STREQUAL "v${duckdb_version}")
  message(FATAL_ERROR "The stream engine needs DuckDB v${duckdb_version}, but ${duckdb_library} "
                      "reports: ${duckdb_found}\n${duckdb_advice}")
endif()

# Programs find the library through a link in the build folder. Their search path can then be
# relative, and a packaged program does not search the home folder of the user who built it.
file(MAKE_DIRECTORY ${CMAKE_BINARY_DIR}/duckdb)
file(GLOB duckdb_files ${duckdb_library}*)  # a system's library is loaded by a versioned name
foreach(file IN LISTS duckdb_files)
  cmake_path(GET file FILENAME name)
  file(CREATE_LINK ${file} ${CMAKE_BINARY_DIR}/duckdb/${name} SYMBOLIC)
endforeach()
add_library(duckdb INTERFACE)
target_include_directories(duckdb SYSTEM INTERFACE ${QUORATE_DUCKDB}/include)
target_link_libraries(duckdb INTERFACE ${CMAKE_BINARY_DIR}/duckdb/libduckdb.so)
