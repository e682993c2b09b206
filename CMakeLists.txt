include(cmake/versions.cmake)
quorate_require(CMake ${CMAKE_VERSION} 4.4)
cmake_minimum_required(VERSION 4.4)
project(quorate VERSION 0.5.0 LANGUAGES CXX)
quorate_require_compiler()
set(Python3_FIND_VIRTUALENV STANDARD)  # prefer PATH to an active environment, which may be older
find_package(Python3 REQUIRED COMPONENTS Interpreter)
quorate_require(Python ${Python3_VERSION} 3.15)

list(APPEND CMAKE_MODULE_PATH ${CMAKE_SOURCE_DIR}/cmake)
enable_testing()
include(compiler)
include(libraries)
include(layers)

# Each service has a state machine in src/service/NAME, and its protocols in frontend/ below that.
set(services lock queue cache task stream)
list(TRANSFORM services PREPEND service/)
list(TRANSFORM services APPEND /frontend OUTPUT_VARIABLE service_frontends)

# A layer may depend only on layers that are declared after it. Ninja starts in the same order. The
# upper layers take longest to compile, and would leave the other cores idle if they came last.
add_subdirectory(bench)
add_subdirectory(test/fuzz)
add_subdirectory(test/verify)
add_subdirectory(programs)
add_subdirectory(clients)
add_subdirectory(src)
quorate_resolve_dependencies()

foreach(check IN ITEMS tidy tidy_test.py dev_test.py)
  get_filename_component(name ${check} NAME_WE)
  add_test(NAME ${name} COMMAND Python3::Interpreter ${CMAKE_SOURCE_DIR}/tools/${check})
endforeach()
add_test(NAME layer_table WORKING_DIRECTORY ${CMAKE_SOURCE_DIR}/tools
         COMMAND Python3::Interpreter -B -m tidy.declarations ${CMAKE_BINARY_DIR}/layers.txt)
