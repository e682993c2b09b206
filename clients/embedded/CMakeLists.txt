# For programs outside of this tree: libquorate.a with all that an embedded node links, the public
# headers, and those of base, which the public ones refer to.
add_library(quorate-archive STATIC)
quorate_link(quorate-archive clients/embedded)
target_sources(quorate-archive PRIVATE $<TARGET_OBJECTS:boost>)
# The archive contains Lua, with its calls of strcoll() already redirected (see
# src/redis/lua/sandbox.cc). In the link of a user's program, --wrap would not affect a shared Lua,
# and would redirect the program's own calls.
add_custom_command(OUTPUT lua.o VERBATIM
  COMMAND ${CMAKE_CXX_COMPILER} -r -nostdlib -o lua.o -Wl,--wrap=strcoll -Wl,--whole-archive
          -l:liblua5.1-bitop.a -l:liblua5.1.a -Wl,--no-whole-archive)
target_sources(quorate-archive PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/lua.o)
set_target_properties(quorate-archive PROPERTIES OUTPUT_NAME quorate
                      ARCHIVE_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
add_dependencies(tests quorate-archive)

set(package ${CMAKE_BINARY_DIR}/package)
configure_file(quorateConfig.cmake.in ${package}/quorateConfig.cmake @ONLY)
configure_file(quorate.pc.in ${package}/quorate.pc @ONLY)
include(CMakePackageConfigHelpers)
write_basic_package_version_file(${package}/quorateConfigVersion.cmake
                                 COMPATIBILITY SameMinorVersion)
install(TARGETS quorate-archive DESTINATION lib COMPONENT embedded)
install(FILES ${package}/quorate.pc DESTINATION lib/pkgconfig COMPONENT embedded)
install(FILES ${package}/quorateConfig.cmake ${package}/quorateConfigVersion.cmake
        DESTINATION lib/cmake/quorate COMPONENT embedded)
install(DIRECTORY ../include/quorate DESTINATION include COMPONENT embedded)
install(DIRECTORY ${CMAKE_SOURCE_DIR}/src/base DESTINATION include/quorate/internal COMPONENT embedded
        FILES_MATCHING PATTERN "*.h")
