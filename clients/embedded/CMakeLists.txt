# For programs outside of this tree: libquorate.a with all that an embedded node links, and the
# public headers.
add_library(quorate-objects STATIC EXCLUDE_FROM_ALL)
quorate_link(quorate-objects clients/embedded)
target_sources(quorate-objects PRIVATE $<TARGET_OBJECTS:boost>)
add_custom_command(OUTPUT quorate.o VERBATIM DEPENDS quorate-objects prelink.cmake
  COMMAND ${CMAKE_COMMAND} -DCXX=${CMAKE_CXX_COMPILER} -DNM=${CMAKE_NM} -DOBJCOPY=${CMAKE_OBJCOPY}
          -DARCHIVE=$<TARGET_FILE:quorate-objects> -P ${CMAKE_CURRENT_SOURCE_DIR}/prelink.cmake)
add_library(quorate-archive STATIC ${CMAKE_CURRENT_BINARY_DIR}/quorate.o)
target_link_libraries(quorate-archive INTERFACE OpenSSL::SSL OpenSSL::Crypto zlib zstd uring
                      Threads::Threads)
set_target_properties(quorate-archive PROPERTIES OUTPUT_NAME quorate LINKER_LANGUAGE CXX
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
