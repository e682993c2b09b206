# The options of the compiler. Warnings are not errors here, because each new compiler has new ones;
# ./dev test --all fails if there is any.
set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)  # there are none, and the scan would preprocess every file
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
if(NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE Release)
endif()

set(QUORATE_SANITIZE "" CACHE STRING "address, thread, or fuzzer (which needs Clang)")
option(QUORATE_JOIN "compile the sources of a layer as one" ON)
# A release compiles code at one of three levels (docs/decisions/checks.md):
#   hot   consensus, storage, protocols and keys: fully optimized
#   warm  the other services, which are a small part of the work for their requests
#   cold  commands, set-up and tests, in which no request spends its time
set(QUORATE_WARM $<$<CONFIG:Release>:-O1>)
set(QUORATE_COLD $<$<CONFIG:Release>:-Og>)
# ./dev build optimized builds hot and warm code twice: to record a profile, and then with it.
set(QUORATE_PROFILE "" CACHE STRING "record or use")
option(QUORATE_HARDEN "use the hardening flags of Debian, as packages do" OFF)
option(QUORATE_COVERAGE "instrument for gcov" OFF)
option(QUORATE_MUTANTS "build the deliberate bugs of the mutation table (never ship this)" OFF)

add_compile_options(-Wall -Wextra -Wshadow -Wnon-virtual-dtor -Woverloaded-virtual
                    -Wold-style-cast -Wcast-qual -Winvalid-pch -fno-omit-frame-pointer)
if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
  add_compile_options(-Wcast-align=strict)
  # These warnings depend on what the optimizer has inlined, so correct code can get them in one
  # preset only. We rely on the sanitizers instead.
  add_compile_options(-Wno-maybe-uninitialized -Wno-stringop-overflow -Wno-stringop-overread
                      -Wno-array-bounds)
  # GCC collects its garbage from 128 MiB on, which costs time and hardly lowers its peak memory.
  add_compile_options(--param=ggc-min-heapsize=786432)
  # -O2 implies these options. Code at a lower level needs them too, or the compiler rejects the
  # precompiled headers.
  if(CMAKE_SYSTEM_PROCESSOR STREQUAL x86_64)
    add_compile_options(-munroll-only-small-loops -mvzeroupper)
  endif()
else()
  # Clang reports these on correct code: captures that only some instantiations use, names that a
  # lambda cannot see, and the macros of OpenSSL.
  add_compile_options(-Wno-unused-lambda-capture -Wno-shadow -Wno-cast-qual)
  # ccache cannot reuse a precompiled header that contains a timestamp.
  add_compile_options("SHELL:-Xclang -fno-pch-timestamp")
endif()
if(QUORATE_SANITIZE STREQUAL "address")
  add_compile_options(-fsanitize=address,undefined -fno-sanitize-recover=undefined)
  # Without -no-pie, each start would relocate 90 MB of the sanitizers' data.
  add_link_options(-fsanitize=address,undefined -no-pie)
elseif(QUORATE_SANITIZE STREQUAL "fuzzer")
  add_compile_options(-fsanitize=fuzzer-no-link,address,undefined -fno-sanitize-recover=undefined
                      -fprofile-instr-generate -fcoverage-mapping)
  add_link_options(-fsanitize=address,undefined -fprofile-instr-generate)
elseif(QUORATE_SANITIZE STREQUAL "thread")
  # The preset uses Clang, whose runtime needs less memory and time than that of GCC.
  add_compile_options(-fsanitize=thread)
  add_link_options(-fsanitize=thread)
endif()
if(QUORATE_HARDEN)
  # These are the flags of dpkg-buildflags for hardening=+all, plus the stack probes of Debian 13.
  # The compilers of conda and Debian make position-independent programs by default.
  add_compile_options(-fstack-protector-strong -fstack-clash-protection
                      -Wformat -Werror=format-security -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2)
  add_link_options(-Wl,-z,relro -Wl,-z,now)
  add_compile_options(-frecord-gcc-switches)  # test/release/test_package.py checks these records
endif()
if(QUORATE_COVERAGE)
  add_compile_options(--coverage)
  add_link_options(--coverage)
endif()
if(QUORATE_PROFILE STREQUAL "record")
  set(QUORATE_HOT -fprofile-generate)
elseif(QUORATE_PROFILE STREQUAL "use")
  # Threads race on the profile counters, so the counts need correction. Code that the training
  # has not reached is still optimized for speed, not for size.
  set(QUORATE_HOT -fprofile-use -fprofile-correction -fprofile-partial-training
                  -Wno-missing-profile)
endif()
if(QUORATE_PROFILE)
  # Both stages need -flto, because it affects which calls GCC inlines before it places the
  # counters. Otherwise the profile of such a function would not match its control flow.
  list(APPEND QUORATE_HOT -flto=auto)
  set(QUORATE_WARM ${QUORATE_HOT})
  # The compiler then also runs in the link step, where it would repeat the false warnings above.
  add_link_options(${QUORATE_HOT} -Wno-stringop-overflow -Wno-stringop-overread)
endif()
# Calls into shared libraries, such as memcpy and malloc, then need one jump less.
add_compile_options(-fno-plt)
# The embedded library can be linked into a shared library. Its objects are those of the server.
add_compile_options(-fPIC -fno-semantic-interposition)
if(QUORATE_MUTANTS)
  add_compile_definitions(QUORATE_MUTANTS=1)
endif()

find_program(QUORATE_CCACHE ccache)
if(QUORATE_CCACHE AND NOT CMAKE_CXX_COMPILER_LAUNCHER)
  # DEPEND uses the compiler's list of includes, so ccache need not run the preprocessor.
  # Precompiled headers require pch_defines and time_macros. The include_file_* options allow
  # caching with freshly generated files. BASEDIR makes paths relative, so clones share the cache.
  # ccache guesses the type of a compiler from its name. If it fails, as with a wrapper script, it
  # compares the times of the files in a precompiled header, and a new clone gets no hits.
  set(type auto)
  if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
    set(type gcc)
  endif()
  set(CMAKE_CXX_COMPILER_LAUNCHER
      env CCACHE_DEPEND=1 CCACHE_COMPILERTYPE=${type}
      CCACHE_SLOPPINESS=pch_defines,time_macros,include_file_mtime,include_file_ctime
      CCACHE_BASEDIR=${CMAKE_SOURCE_DIR} CCACHE_NOHASHDIR=1
      ${QUORATE_CCACHE})
endif()
find_program(QUORATE_MOLD mold)
if(QUORATE_MOLD)
  add_link_options(-fuse-ld=mold)
  # The mold of Debian 13 cannot read the script through which GCC 16 links libatomic. We do not
  # need that library.
  if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND CMAKE_CXX_COMPILER_VERSION VERSION_GREATER_EQUAL 16)
    add_link_options(-fno-link-libatomic)
  endif()
endif()

include_directories(src clients/include .)
add_compile_definitions(QUORATE_VERSION="${PROJECT_VERSION}")
add_link_options(-Wl,--as-needed)

# Sets `out` to a generated source that includes the other arguments. It names them by relative
# paths, so that ccache finds the result in every clone.
function(quorate_joined_source out name)
  list(TRANSFORM ARGN REPLACE ".+" "#include \"\\0\"\n")
  list(JOIN ARGN "" text)
  set(${out} ${CMAKE_BINARY_DIR}/joined/${name}.cc)
  file(CONFIGURE OUTPUT ${${out}} CONTENT "${text}\n")
  return(PROPAGATE ${out})
endfunction()
