# This is the in-tree build. External programs call find_package(quorate) and link quorate::quorate.
set(examples embedded sessions feature_flags rate_limits box_office remote ledger locks
             remote_locks barrier worker)
if(TARGET quorate-archive)
  foreach(source IN LISTS examples ITEMS ${CMAKE_SOURCE_DIR}/examples/embedded_shop)
    get_filename_component(example ${source} NAME)
    add_executable(example-${example} ${source}.cc)
    target_link_libraries(example-${example} PRIVATE quorate-archive)
    target_compile_options(example-${example} PRIVATE ${QUORATE_COLD})
    target_precompile_headers(example-${example} REUSE_FROM precompiled_standard_throws)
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
    set(install_test -DBUILD=${CMAKE_BINARY_DIR} -DSOURCE=${CMAKE_CURRENT_SOURCE_DIR}
                     -P ${CMAKE_CURRENT_SOURCE_DIR}/install_test.cmake)
    add_test(NAME examples.one_installed COMMAND ${CMAKE_COMMAND} -DONLY=embedded
             -DWORK=${CMAKE_CURRENT_BINARY_DIR}/one_installed ${install_test})
    add_test(NAME examples.installed COMMAND ${CMAKE_COMMAND}
             -DWORK=${CMAKE_CURRENT_BINARY_DIR}/installed ${install_test})
    set_tests_properties(examples.installed PROPERTIES LABELS soak)
  endif()
else()
  cmake_minimum_required(VERSION 4.4)
  project(quorate_example CXX)
  find_package(quorate REQUIRED)
  foreach(example IN LISTS examples)
    add_executable(example-${example} ${example}.cc)
    target_link_libraries(example-${example} PRIVATE quorate::quorate)
    target_include_directories(example-${example} PRIVATE ${CMAKE_CURRENT_SOURCE_DIR}/../../..)
  endforeach()
endif()
