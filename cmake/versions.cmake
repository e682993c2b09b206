# Refuses a tool that is too old. An older CMake reads this file too, because it is included
# before cmake_minimum_required().
function(quorate_require name found required)
  if(found VERSION_GREATER_EQUAL required)
    return()
  endif()
  execute_process(COMMAND ${CMAKE_SOURCE_DIR}/tools/toolchain --command OUTPUT_VARIABLE command)
  message(FATAL_ERROR
    "Quorate requires ${name} ${required} or later, but found ${found}. This command installs the "
    "current tools:\n  ${command}./dev build then links them into build/bin, and uses them. Delete "
    "${CMAKE_BINARY_DIR} first, because CMake remembers the tools that it has found.")
endfunction()

function(quorate_require_compiler)
  if(CMAKE_CXX_COMPILER_ID STREQUAL "Clang")
    quorate_require(Clang ${CMAKE_CXX_COMPILER_VERSION} 22)
  elseif(NOT CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
    quorate_require(GCC "${CMAKE_CXX_COMPILER_ID}" 16)
  elseif(CMAKE_CROSSCOMPILING)
    quorate_require(GCC ${CMAKE_CXX_COMPILER_VERSION} 15)  # see docs/decisions/checks.md
  else()
    quorate_require(GCC ${CMAKE_CXX_COMPILER_VERSION} 16)
  endif()
endfunction()
