# Inside this tree; a program of its own says find_package(quorate) and links quorate::quorate.
set(examples embedded sessions feature_flags rate_limits box_office remote ledger locks
             remote_locks barrier worker)
if(TARGET quorate-archive)
  foreach(example IN LISTS examples)
    add_executable(example-${example} ${example}.cc)
    target_link_libraries(example-${example} PRIVATE quorate-archive)
    target_compile_options(example-${example} PRIVATE ${QUORATE_COLD})
    target_precompile_headers(example-${example} REUSE_FROM precompiled_standard)
    add_dependencies(tests example-${example})
    add_test(NAME examples.${example}
             COMMAND example-${example} ${CMAKE_CURRENT_BINARY_DIR}/data-${example})
    set_tests_properties(examples.${example} PROPERTIES TIMEOUT 120)
  endforeach()
  add_test(NAME examples.guide
           COMMAND Python3::Interpreter ${CMAKE_CURRENT_SOURCE_DIR}/guide_test.py
                   ${CMAKE_CXX_COMPILER} ${CMAKE_SOURCE_DIR}
                   ${CMAKE_CURRENT_BINARY_DIR}/guide/guide.cc)
  if(NOT QUORATE_SANITIZE AND NOT QUORATE_COVERAGE)
    add_test(NAME examples.installed
             COMMAND ${CMAKE_COMMAND} -DBUILD=${CMAKE_BINARY_DIR}
                     -DSOURCE=${CMAKE_CURRENT_SOURCE_DIR}
                     -DWORK=${CMAKE_CURRENT_BINARY_DIR}/installed
                     -P ${CMAKE_CURRENT_SOURCE_DIR}/install_test.cmake)
    set_tests_properties(examples.installed PROPERTIES TIMEOUT 300)
  endif()
else()
  cmake_minimum_required(VERSION 3.25)
  project(quorate_example CXX)
  find_package(quorate REQUIRED)
  foreach(example IN LISTS examples)
    add_executable(example-${example} ${example}.cc)
    target_link_libraries(example-${example} PRIVATE quorate::quorate)
    target_include_directories(example-${example} PRIVATE ${CMAKE_CURRENT_SOURCE_DIR}/../../..)
  endforeach()
endif()
