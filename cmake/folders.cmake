# Creates the targets of each layer of the layer table. A file's name determines its target. In
# src/service/queue, for example:
#
#   *_test.cc    the program service_queue_test, whose cases ctest knows as service_queue.*
#   X_main.cc    the program quorate-X
#   cli*.cc      the objects service_queue_cli, which are cold (see QUORATE_COLD). Only tests and
#                the programs of layers of the kind `commands` link them
#   other *.cc   the objects service_queue
#
# A folder needs a CMakeLists.txt only for additional targets or settings.
include(GoogleTest)
add_custom_target(tests)
add_custom_target(benches)
add_custom_target(headers)

# Moves the entries of the list `from` that match the pattern to the list `to`.
macro(quorate_take to from pattern)
  set(${to} ${${from}})
  list(FILTER ${to} INCLUDE REGEX "${pattern}")
  list(FILTER ${from} EXCLUDE REGEX "${pattern}")
endmacro()

# Gives a target its sources. With QUORATE_JOIN those of a folder are compiled as one: the compiler
# then reads each header and instantiates each template once, which halves its work. In src this
# includes the subfolders. Elsewhere they share few headers, and are better compiled in parallel.
function(quorate_compile target precompiled)
  set(left ${ARGN})
  while(QUORATE_JOIN AND left)
    list(GET left 0 first)
    get_filename_component(folder ${first} DIRECTORY)
    quorate_take(sources left "^src/|^${folder}/[^/]+$")
    list(TRANSFORM sources REPLACE "^src/" "")
    string(REGEX REPLACE "^src/.*|^${path}" "" subfolder ${folder})
    quorate_joined_source(joined ${target}${subfolder} ${sources})
    target_sources(${target} PRIVATE ${joined})
  endwhile()
  target_sources(${target} PRIVATE ${left})
  target_precompile_headers(${target} REUSE_FROM precompiled_${precompiled})
  # Without exceptions, the compiler generates no cleanup code for each call.
  if(precompiled MATCHES "^(standard|boost)$")
    target_compile_options(${target} PRIVATE -fno-exceptions)
  endif()
endfunction()

# Links a program with the objects of its layer and of all that the layer needs. Each object has
# copies of the inline functions that it uses, and the linker keeps the first copy. So the objects
# are ordered from hot to cold, and the program's own come last.
function(quorate_link program layer)
  quorate_needs(${layer} ${ARGN})
  set(objects "")
  foreach(temperature IN ITEMS hot warm cold)
    foreach(each IN LISTS layers)
      list(APPEND objects ${${temperature}_objects_of_${each}})
    endforeach()
  endforeach()
  if(NOT "commands" IN_LIST kind_of_row_${row_of_${layer}} AND NOT "testing" IN_LIST layers)
    list(FILTER objects EXCLUDE REGEX "_api_cli$")
  endif()
  list(TRANSFORM objects REPLACE ".+" "$<TARGET_OBJECTS:\\0>")
  target_sources(${program} PRIVATE ${objects})
  target_link_libraries(${program} PRIVATE ${libraries} Threads::Threads)
  if(lua IN_LIST libraries)
    target_link_options(${program} PRIVATE LINKER:--wrap=strcoll)  # see src/redis/lua/sandbox.cc
  endif()
endfunction()

# The headers of all other libraries are in the system's folders.
function(quorate_find_headers target)
  if(duckdb IN_LIST libraries_of_row_${row})
    target_link_libraries(${target} PRIVATE duckdb)
  endif()
endfunction()

function(quorate_add_objects target temperature precompiled)
  if(ARGN)
    add_library(${target} OBJECT EXCLUDE_FROM_ALL)
    quorate_compile(${target} ${precompiled} ${ARGN})
    quorate_find_headers(${target})
    string(TOUPPER QUORATE_${temperature} options)
    target_compile_options(${target} PRIVATE ${${options}})
    set(${temperature}_objects_of_${layer} ${${temperature}_objects_of_${layer}} ${target}
        PARENT_SCOPE)
  endif()
endfunction()

function(quorate_add_program source)
  get_filename_component(name ${source} NAME_WE)
  string(REGEX REPLACE "^quorate_main$|_main$" "" name ${name})
  string(REPLACE "_" "-" name "quorate_${name}")
  string(REGEX REPLACE "-$" "" name ${name})
  add_executable(${name})
  quorate_compile(${name} ${precompiled_of_${layer}} ${source})
  quorate_link(${name} ${layer})
  if(cold IN_LIST kind_of_row_${row})
    target_compile_options(${name} PRIVATE ${QUORATE_COLD})
  endif()
  if(name MATCHES "bench$")
    add_dependencies(benches ${name})
  else()
    add_dependencies(tests ${name})
  endif()
endfunction()

function(quorate_add_tests)
  if(ARGN)
    add_library(${name}_cases OBJECT EXCLUDE_FROM_ALL)
    quorate_compile(${name}_cases test ${ARGN})
    target_compile_options(${name}_cases PRIVATE ${QUORATE_COLD})
    target_compile_definitions(${name}_cases PRIVATE QUORATE_TESTDATA="${path}/testdata")
    add_executable(${name}_test)
    quorate_link(${name}_test ${layer} testing ${tests_of_row_${row}})
    target_link_libraries(${name}_test PRIVATE ${name}_cases -lgtest_main -lgtest)
    set_target_properties(${name}_test PROPERTIES RUNTIME_OUTPUT_DIRECTORY tests)
    gtest_discover_tests(${name}_test TEST_PREFIX ${name}. DISCOVERY_TIMEOUT 60
                         PROPERTIES TIMEOUT 600)
    add_dependencies(tests ${name}_test)
  endif()
endfunction()

# A source includes its own header first, so the preset `alone` shows that this header compiles by
# itself. A header without a source file is checked through a generated one.
function(quorate_check_headers)
  set(sources "")
  foreach(header IN LISTS ARGN)
    string(REGEX REPLACE "\\.h$" ".cc" own_source ${header})
    if(NOT own_source IN_LIST QUORATE_FILES)
      quorate_joined_source(source headers/${header} ${header})
      list(APPEND sources ${source})
    endif()
  endforeach()
  if(sources)
    add_library(${name}_headers OBJECT EXCLUDE_FROM_ALL ${sources})
    quorate_find_headers(${name}_headers)
    add_dependencies(headers ${name}_headers)
  endif()
endfunction()

macro(quorate_enter_layer)
  set(row ${row_of_${layer}})
  set(path ${path_of_${layer}})
  string(REPLACE "/" "_" name ${layer})
  set(sources ${QUORATE_FILES})
  list(JOIN paths_of_${layer} "|" any_path)
  list(FILTER sources INCLUDE REGEX "^(${any_path})/[^/]+$")
  quorate_take(headers sources "\\.h$")
  quorate_take(tests sources "_test\\.cc$")
  quorate_take(programs sources "_main\\.cc$")
endmacro()

# The examples are programs of their own, see their CMakeLists.txt.
set(built_layers ${QUORATE_LAYERS})
list(REMOVE_ITEM built_layers clients/cpp/examples)
if(NOT TARGET duckdb)
  list(FILTER built_layers EXCLUDE REGEX "^programs/stream")
endif()
# Ninja starts with the targets that are declared first. The upper layers take longest to compile,
# and would leave the other cores idle if they came last.
list(REVERSE built_layers)

foreach(layer IN LISTS built_layers)
  quorate_enter_layer()
  quorate_needs(${layer})
  set(precompiled standard)
  if(boost IN_LIST libraries)
    set(precompiled boost)
  endif()
  if(throws IN_LIST kind_of_row_${row})
    string(APPEND precompiled _throws)
  endif()
  set(precompiled_of_${layer} ${precompiled})
  quorate_take(commands sources "/api/cli[^/]*$")
  string(REGEX MATCH "cold|warm|hot" temperature "${kind_of_row_${row}};hot")
  quorate_add_objects(${name} ${temperature} ${precompiled} ${sources})
  quorate_add_objects(${name}_cli cold ${precompiled} ${commands})
  if(NOT QUORATE_JOIN)
    quorate_check_headers(${headers})
  endif()
endforeach()

foreach(layer IN LISTS built_layers)
  quorate_enter_layer()
  quorate_add_tests(${tests})
  foreach(program IN LISTS programs)
    quorate_add_program(${program})
  endforeach()
  foreach(path IN LISTS paths_of_${layer})
    include(${path}/CMakeLists.txt OPTIONAL)
  endforeach()
endforeach()
add_subdirectory(clients/cpp/examples)
