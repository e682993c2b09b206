# cmake -DBUILD=... -DSOURCE=... -DWORK=... [-DONLY=EXAMPLE] -P install_test.cmake
# Installs the embedded library into an empty prefix, builds the example against it as an external
# project would, and runs it.
function(must)
  execute_process(COMMAND ${ARGV} RESULT_VARIABLE result)
  if(NOT result EQUAL 0)
    message(FATAL_ERROR "failed: ${ARGV}")
  endif()
endfunction()

file(REMOVE_RECURSE ${WORK})
must(${CMAKE_COMMAND} --install ${BUILD} --prefix ${WORK}/prefix --component embedded)
file(GLOB_RECURSE headers_of_tests ${WORK}/prefix/include/*_test.h ${WORK}/prefix/include/*testing.h)
if(headers_of_tests)
  message(FATAL_ERROR "headers of tests are installed: ${headers_of_tests}")
endif()
# Without this redirection, a script's comparison of long strings would block the node.
execute_process(COMMAND nm --undefined-only ${WORK}/prefix/lib/libquorate.a OUTPUT_VARIABLE symbols
                ERROR_QUIET)
if(NOT symbols MATCHES "U __wrap_strcoll")
  message(FATAL_ERROR "the library must contain a Lua that calls __wrap_strcoll")
endif()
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
