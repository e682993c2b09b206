cmake_minimum_required(VERSION 3.25)
project(quorate VERSION 0.1.0 LANGUAGES CXX)

list(APPEND CMAKE_MODULE_PATH ${CMAKE_SOURCE_DIR}/cmake)
enable_testing()
include(compiler)
include(libraries)
include(layers)
include(folders)
# All replicas must round alike, so a multiplication and an addition must not be fused.
target_compile_options(redis_number PRIVATE -ffp-contract=off)

foreach(check IN ITEMS tidy tidy_test.py dev_test.py)
  get_filename_component(name ${check} NAME_WE)
  add_test(NAME ${name} COMMAND Python3::Interpreter ${CMAKE_SOURCE_DIR}/tools/${check})
endforeach()
