# Third-party libraries: a target for each name that a layer may list as LIBRARIES, and
# their precompiled headers.
find_package(Threads REQUIRED)
find_package(OpenSSL REQUIRED)

# Only the programs that use a library need it to be installed, so the linker looks for these.
foreach(library IN ITEMS uring=uring zlib=z zstd=zstd rdkafka=rdkafka
                         context=:libboost_context.a)
  string(REPLACE "=" ";" library ${library})
  list(POP_FRONT library name)
  add_library(${name} INTERFACE)
  target_link_libraries(${name} INTERFACE -l${library})
endforeach()
if(QUORATE_SANITIZE STREQUAL "thread")
  add_library(tsan_stream OBJECT EXCLUDE_FROM_ALL cmake/tsan_stream.cc)
  target_sources(rdkafka INTERFACE $<TARGET_OBJECTS:tsan_stream>)
endif()
# Lua is linked statically, so that packages and images do not depend on it. OpenSSL provides the
# SHA-1 digests that identify scripts.
add_library(lua INTERFACE)
target_link_libraries(lua INTERFACE -l:liblua5.1-bitop.a -l:liblua5.1.a OpenSSL::Crypto)
# Only the server's programs link jemalloc. A sanitizer has its own allocator, and a program that
# embeds a node chooses one itself.
add_library(jemalloc INTERFACE)
if(NOT QUORATE_SANITIZE)
  add_library(jemalloc_options OBJECT EXCLUDE_FROM_ALL cmake/jemalloc_options.cc)
  target_sources(jemalloc INTERFACE $<TARGET_OBJECTS:jemalloc_options>)
  target_link_libraries(jemalloc INTERFACE -l:libjemalloc_pic.a
                        -Wl,--defsym=je_opt_cache_oblivious=jemalloc_cache_oblivious)
endif()

set(QUORATE_DUCKDB "" CACHE PATH "where DuckDB is; without it, the stream engine is not built")
if(QUORATE_DUCKDB)
  include(duckdb)
endif()

# The bodies of Asio, Beast and JSON are compiled once, here. All files must agree on that, and on
# BOOST_ASIO_NO_EXCEPTIONS, which changes the layout of a class.
add_compile_definitions(BOOST_ASIO_SEPARATE_COMPILATION BOOST_ASIO_NO_DEPRECATED
                        BOOST_ASIO_NO_EXCEPTIONS
                        BOOST_BEAST_SEPARATE_COMPILATION BOOST_JSON_STATIC_LINK
                        BOOST_CONTAINER_STATIC_LINK)
# These are the HTTP parts of boost/beast/src.hpp, which also has WebSocket, zlib and test streams.
set(beast core/detail/impl/temporary_buffer core/impl/error core/impl/flat_static_buffer
          core/impl/static_buffer core/impl/string http/detail/basic_parser http/detail/rfc7230
          http/impl/basic_parser http/impl/error http/impl/field http/impl/fields
          http/impl/rfc7230 http/impl/status http/impl/verb)
list(TRANSFORM beast REPLACE ".+" "boost/beast/\\0.ipp")
quorate_joined_source(source boost boost/asio/impl/src.hpp boost/asio/ssl/impl/src.hpp ${beast}
                      boost/json/src.hpp)
add_library(boost STATIC EXCLUDE_FROM_ALL ${source} cmake/boost_throw.cc)
target_compile_options(boost PRIVATE ${QUORATE_HOT})
if(QUORATE_PROFILE STREQUAL "use")
  # The system's ar has no plugin for this compiler, so it finds symbols only in machine code.
  target_compile_options(boost PRIVATE -ffat-lto-objects)
endif()
target_compile_definitions(boost PRIVATE BOOST_BEAST_SOURCE)  # instantiates the parser
target_link_libraries(boost PUBLIC OpenSSL::SSL OpenSSL::Crypto)

# Precompiled headers hold only third-party headers. They can hide a missing #include, so the
# preset `alone` does without them.
function(quorate_precompile name)
  quorate_joined_source(source precompiled_${name})
  add_library(precompiled_${name} OBJECT EXCLUDE_FROM_ALL ${source})
  target_precompile_headers(precompiled_${name} PRIVATE
    <algorithm> <array> <atomic> <chrono> <cstdint> <deque> <functional> <map> <memory> <mutex>
    <optional> <set> <span> <sstream> <string> <string_view> <unordered_map> <utility> <variant>
    <vector> ${ARGN})
endfunction()

set(boost_headers <filesystem> <boost/json.hpp> <boost/asio/buffer.hpp> <boost/asio/io_context.hpp>
                  <boost/asio/ip/tcp.hpp> <boost/asio/post.hpp> <boost/asio/steady_timer.hpp>
                  <boost/asio/write.hpp>)
# A precompiled header and its users must agree on -fno-exceptions, see quorate_compile().
quorate_precompile(standard)
quorate_precompile(boost ${boost_headers})
target_compile_options(precompiled_standard PRIVATE -fno-exceptions)
target_compile_options(precompiled_boost PRIVATE -fno-exceptions)
quorate_precompile(standard_throws)
quorate_precompile(boost_throws ${boost_headers})
quorate_precompile(test <gtest/gtest.h>)
