# The functions with which src/CMakeLists.txt and its siblings declare their targets.
#
# quorate_layer(FOLDER [options]) declares a layer: a folder of C++ files, named as in an #include.
# For service/queue, it creates the objects service_queue and the program service_queue_test, whose
# cases ctest knows as service_queue.*. Tests are the files *_test.cc.
#
#   DEPENDS layers...       the layers that it may include, besides base
#   TEST_DEPENDS layers...  the layers that its tests may also include, besides testing
#   LIBRARIES targets...    third-party libraries, from libraries.cmake
#   SUBFOLDERS folders...   further folders of the layer
#   PARTS folders...        subfolders that may include only the parts listed before them
#   PURE                    deterministic code; tools/tidy/purity.py checks it
#   WARM, COLD              less optimization; see compiler.cmake
#   THROWS                  compiled with exceptions
#
# quorate_program(NAME SOURCE LAYER) declares a program whose main() is in the file *_main.cc.
#
# The test layer_table compares these declarations with docs/internals/layers.md, against which
# tools/tidy checks each #include.
include(GoogleTest)
add_custom_target(tests)
add_custom_target(benches)
add_custom_target(headers)

function(quorate_layer layer)
  set(kinds PURE WARM COLD THROWS)
  set(lists DEPENDS TEST_DEPENDS LIBRARIES SUBFOLDERS PARTS)
  cmake_parse_arguments(PARSE_ARGV 1 arg "${kinds}" "" "${lists}")
  if(arg_UNPARSED_ARGUMENTS)
    message(FATAL_ERROR "quorate_layer(${layer}): unknown arguments: ${arg_UNPARSED_ARGUMENTS}")
  endif()
  set_property(GLOBAL APPEND PROPERTY QUORATE_LAYERS ${layer})
  foreach(key IN LISTS kinds lists)
    set_property(GLOBAL PROPERTY ${layer}:${key} "${arg_${key}}")
    string(APPEND declaration "\t${key}=${arg_${key}}")
  endforeach()
  set_property(GLOBAL APPEND_STRING PROPERTY QUORATE_DECLARATIONS "${layer}${declaration}\n")
  if(layer MATCHES "^programs/stream" AND NOT TARGET duckdb)
    return()
  endif()

  string(REPLACE "/" "_" name ${layer})
  set(folder ${layer})
  if(IS_DIRECTORY ${CMAKE_SOURCE_DIR}/src/${layer})
    set(folder src/${layer})
  endif()
  set(sources "")
  foreach(subfolder IN ITEMS . ${arg_SUBFOLDERS} ${arg_PARTS})
    cmake_path(SET path NORMALIZE ${CMAKE_SOURCE_DIR}/${folder}/${subfolder}/)
    file(GLOB files CONFIGURE_DEPENDS RELATIVE ${CMAKE_SOURCE_DIR} ${path}*.cc ${path}*.h)
    list(APPEND sources ${files})
  endforeach()
  list(SORT sources)
  if(NOT QUORATE_JOIN)
    quorate_add_header_checks(${name}_headers ${layer} ${sources})
  endif()
  list(FILTER sources EXCLUDE REGEX "\\.h$|_main\\.cc$")
  set(tests ${sources})
  list(FILTER tests INCLUDE REGEX "_test\\.cc$")
  list(FILTER sources EXCLUDE REGEX "_test\\.cc$")

  if(sources)
    add_library(${name} OBJECT EXCLUDE_FROM_ALL)
    quorate_add_sources(${name} ${layer} ${sources})
  endif()
  if(tests)
    quorate_add_tests(${name} ${layer} ${folder} ${tests})
  endif()
endfunction()

function(quorate_program name source layer)
  add_executable(${name})
  file(RELATIVE_PATH source ${CMAKE_SOURCE_DIR} ${CMAKE_CURRENT_SOURCE_DIR}/${source})
  quorate_add_sources(${name} ${layer} ${source})
  quorate_link(${name} ${layer})
  # The C++ library of the system may be older than the compiler. A client's command also starts a
  # third faster. The sanitizers intercept functions of the shared library.
  if(NOT QUORATE_SANITIZE)
    target_link_options(${name} PRIVATE -static-libstdc++ -static-libgcc)
  endif()
  set_target_properties(${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
endfunction()

# Links a program with these layers and all their dependencies. Upper layers are declared first, so
# quorate_resolve_dependencies() does the work.
function(quorate_link program)
  set_property(GLOBAL APPEND PROPERTY QUORATE_LINKED_TARGETS ${program})
  set_property(TARGET ${program} PROPERTY QUORATE_LINKED_LAYERS ${ARGN})
endfunction()

# Must be called after the last declaration.
function(quorate_resolve_dependencies)
  get_property(targets GLOBAL PROPERTY QUORATE_COMPILED_TARGETS)
  foreach(target IN LISTS targets)
    quorate_set_compile_options(${target})
  endforeach()
  get_property(programs GLOBAL PROPERTY QUORATE_LINKED_TARGETS)
  foreach(program IN LISTS programs)
    quorate_link_objects(${program})
  endforeach()
  get_property(declarations GLOBAL PROPERTY QUORATE_DECLARATIONS)
  file(WRITE ${CMAKE_BINARY_DIR}/layers.txt "${declarations}")
endfunction()

# ---- helpers ------------------------------------------------------------------------------------

# Sets `layers` to the given layers and their transitive dependencies, lowest first, and `libraries`
# to their third-party libraries.
function(quorate_closure)
  get_property(declared GLOBAL PROPERTY QUORATE_LAYERS)
  set(pending base ${ARGN})
  set(layers "")
  set(libraries "")
  foreach(layer IN LISTS declared)
    if(layer IN_LIST pending)
      list(REMOVE_ITEM pending ${layer})
      list(PREPEND layers ${layer})
      get_property(dependencies GLOBAL PROPERTY ${layer}:DEPENDS)
      get_property(own_libraries GLOBAL PROPERTY ${layer}:LIBRARIES)
      list(APPEND pending ${dependencies})
      list(APPEND libraries ${own_libraries})
    endif()
  endforeach()
  if(pending)
    message(FATAL_ERROR "${ARGN} depends on ${pending}, which must be declared after its users.")
  endif()
  list(REMOVE_DUPLICATES libraries)
  return(PROPAGATE layers libraries)
endfunction()

# Sets `out` to HOT, WARM or COLD.
function(quorate_optimization_of out layer)
  get_property(is_warm GLOBAL PROPERTY ${layer}:WARM)
  get_property(is_cold GLOBAL PROPERTY ${layer}:COLD)
  if(is_cold)
    set(${out} COLD PARENT_SCOPE)
  elseif(is_warm)
    set(${out} WARM PARENT_SCOPE)
  else()
    set(${out} HOT PARENT_SCOPE)
  endif()
endfunction()

# With QUORATE_JOIN, the sources of a folder are compiled as one (a unity build): the compiler then
# reads each header and instantiates each template once, which halves its work. In src this
# includes the subfolders. Elsewhere they share few headers, and are better compiled in parallel.
function(quorate_add_sources target layer)
  set(pending ${ARGN})
  while(QUORATE_JOIN AND pending)
    list(GET pending 0 first)
    get_filename_component(folder ${first} DIRECTORY)
    set(sources ${pending})
    list(FILTER sources INCLUDE REGEX "^src/|^${folder}/[^/]+$")
    list(REMOVE_ITEM pending ${sources})
    list(TRANSFORM sources REPLACE "^src/" "")
    string(REGEX REPLACE "^src/.*|^${layer}" "" subfolder ${folder})
    quorate_joined_source(joined ${target}${subfolder} ${sources})
    target_sources(${target} PRIVATE ${joined})
  endwhile()
  list(TRANSFORM pending PREPEND ${CMAKE_SOURCE_DIR}/)
  target_sources(${target} PRIVATE ${pending})
  set_property(GLOBAL APPEND PROPERTY QUORATE_COMPILED_TARGETS ${target})
  set_property(TARGET ${target} PROPERTY QUORATE_LAYER ${layer})
endfunction()

function(quorate_add_tests name layer folder)
  get_property(test_dependencies GLOBAL PROPERTY ${layer}:TEST_DEPENDS)
  add_library(${name}_cases OBJECT EXCLUDE_FROM_ALL)
  quorate_add_sources(${name}_cases ${layer} ${ARGN})
  target_compile_definitions(${name}_cases PRIVATE QUORATE_TESTDATA="${folder}/testdata")
  add_executable(${name}_test)
  quorate_link(${name}_test ${layer} testing ${test_dependencies})
  target_link_libraries(${name}_test PRIVATE ${name}_cases -lgtest_main -lgtest)
  set_target_properties(${name}_test PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
  gtest_discover_tests(${name}_test TEST_PREFIX ${name}. WORKING_DIRECTORY ${CMAKE_BINARY_DIR}
                       DISCOVERY_TIMEOUT 60 PROPERTIES TIMEOUT 600)
  add_dependencies(tests ${name}_test)
endfunction()

# A source includes its own header first, so the preset `alone` shows that this header compiles by
# itself. A header without a source file is checked through a generated one.
function(quorate_add_header_checks target layer)
  set(sources "")
  foreach(file IN LISTS ARGN)
    string(REGEX REPLACE "\\.h$" ".cc" own_source ${file})
    if(NOT own_source IN_LIST ARGN)
      quorate_joined_source(source headers/${file} ${file})
      list(APPEND sources ${source})
    endif()
  endforeach()
  if(sources)
    add_library(${target} OBJECT EXCLUDE_FROM_ALL ${sources})
    quorate_find_headers(${target} ${layer})
    add_dependencies(headers ${target})
  endif()
endfunction()

# The headers of all other libraries are in the system's folders.
function(quorate_find_headers target layer)
  get_property(libraries GLOBAL PROPERTY ${layer}:LIBRARIES)
  if(duckdb IN_LIST libraries)
    target_link_libraries(${target} PRIVATE duckdb)
  endif()
endfunction()

function(quorate_set_compile_options target)
  if(target MATCHES "_cases$")
    target_precompile_headers(${target} REUSE_FROM precompiled_test)
    target_compile_options(${target} PRIVATE ${QUORATE_COLD})
    return()
  endif()
  get_target_property(layer ${target} QUORATE_LAYER)
  quorate_find_headers(${target} ${layer})
  quorate_optimization_of(level ${layer})
  target_compile_options(${target} PRIVATE ${QUORATE_${level}})
  quorate_closure(${layer})
  set(precompiled precompiled_standard)
  if(boost IN_LIST libraries)
    set(precompiled precompiled_boost)
  endif()
  get_property(throws GLOBAL PROPERTY ${layer}:THROWS)
  if(throws)
    string(APPEND precompiled _throws)
  else()
    # Without exceptions, the compiler generates no cleanup code for each call.
    target_compile_options(${target} PRIVATE -fno-exceptions)
  endif()
  target_precompile_headers(${target} REUSE_FROM ${precompiled})
endfunction()

# Each object has copies of the inline functions that it uses, and the linker keeps the first copy.
# So the objects are ordered from hot to cold, which static libraries would not allow.
function(quorate_link_objects program)
  get_target_property(linked_layers ${program} QUORATE_LINKED_LAYERS)
  quorate_closure(${linked_layers})
  foreach(layer IN LISTS layers)
    string(REPLACE "/" "_" name ${layer})
    quorate_optimization_of(level ${layer})
    if(TARGET ${name})
      list(APPEND objects_${level} $<TARGET_OBJECTS:${name}>)
    endif()
  endforeach()
  target_sources(${program} PRIVATE ${objects_HOT} ${objects_WARM} ${objects_COLD})
  target_link_libraries(${program} PRIVATE ${libraries} Threads::Threads)
  if(lua IN_LIST libraries)
    target_link_options(${program} PRIVATE LINKER:--wrap=strcoll)  # see src/redis/lua/sandbox.cc
  endif()
  if(programs/system IN_LIST layers)
    target_link_options(${program} PRIVATE LINKER:--wrap=pthread_create)  # see crash_report.h
  endif()
endfunction()
