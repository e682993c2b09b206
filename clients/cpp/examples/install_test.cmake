# cmake -DBUILD=... -DSOURCE=... -DWORK=... [-DONLY=EXAMPLE] -P install_test.cmake
# Installs the embedded library into an empty prefix, builds a plugin and the examples against it as
# external projects would, and runs them.
function(must)
  execute_process(COMMAND ${ARGV} RESULT_VARIABLE result)
  if(NOT result EQUAL 0)
    message(FATAL_ERROR "failed: ${ARGV}")
  endif()
endfunction()

file(REMOVE_RECURSE ${WORK})
must(${CMAKE_COMMAND} --install ${BUILD} --prefix ${WORK}/prefix --component embedded)
file(GLOB_RECURSE headers ${WORK}/prefix/include/*)
foreach(header IN LISTS headers)
  file(STRINGS ${header} lines REGEX "^#(define |include \")")
  list(FILTER lines EXCLUDE REGEX "^#(define QUORATE_|include \"quorate/)")
  if(lines OR NOT header MATCHES "/include/quorate/[a-z]+\\.h$")
    message(FATAL_ERROR "${header} may conflict with the headers of a program: ${lines}")
  endif()
endforeach()
execute_process(COMMAND nm --extern-only --portability ${WORK}/prefix/lib/libquorate.a
                OUTPUT_FILE ${WORK}/symbols COMMAND_ERROR_IS_FATAL ANY)
file(STRINGS ${WORK}/symbols symbols REGEX "^[^ ]+ [A-Za-z] ")
# Without the redirection of strcoll(), a script's comparison of long strings would block the node.
if(symbols MATCHES "(^|;)(strcoll|lua[A-Za-z_]*) U")
  message(FATAL_ERROR "the library must not use the program's ${CMAKE_MATCH_2}")
endif()
list(FILTER symbols EXCLUDE REGEX "^_ZNK?7quorate|^[^ ]+ [Uvw] ")
if(symbols)
  message(FATAL_ERROR "these symbols may conflict with those of a program: ${symbols}")
endif()

must(${CMAKE_COMMAND} -S ${SOURCE}/../../../examples/plugin -B ${WORK}/plugin
     -DCMAKE_PREFIX_PATH=${WORK}/prefix)
must(${CMAKE_COMMAND} --build ${WORK}/plugin)
must(${WORK}/plugin/host ${WORK}/plugin/libplugin.so ${WORK}/data-plugin)

must(${CMAKE_COMMAND} -S ${SOURCE} -B ${WORK}/build -DCMAKE_PREFIX_PATH=${WORK}/prefix
     -DCMAKE_BUILD_TYPE=Release)
if(ONLY)
  must(${CMAKE_COMMAND} --build ${WORK}/build --target example-${ONLY})
  must(${WORK}/build/example-${ONLY} ${WORK}/data)
  file(REMOVE_RECURSE ${WORK})
  return()
endif()
must(${CMAKE_COMMAND} --build ${WORK}/build)
must(${WORK}/build/example-embedded ${WORK}/data)
must(${WORK}/build/example-remote ${WORK}/data-remote)
must(${WORK}/build/example-ledger ${WORK}/data-ledger)
must(${WORK}/build/example-remote_locks ${WORK}/data-remote-locks)
# The example must also build with the flags from pkg-config.
find_program(PKG_CONFIG pkg-config)
if(PKG_CONFIG)
  set(ENV{PKG_CONFIG_PATH} ${WORK}/prefix/lib/pkgconfig)
  execute_process(COMMAND ${PKG_CONFIG} --cflags --libs quorate OUTPUT_VARIABLE flags
                  OUTPUT_STRIP_TRAILING_WHITESPACE COMMAND_ERROR_IS_FATAL ANY)
  separate_arguments(flags UNIX_COMMAND "${flags}")
  must(c++ -std=c++23 -I${SOURCE}/../../.. ${SOURCE}/remote.cc -o ${WORK}/remote ${flags})
  must(${WORK}/remote ${WORK}/data-remote)
endif()
file(REMOVE_RECURSE ${WORK})
