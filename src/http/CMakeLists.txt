# The console is compiled in as it stands in web/dist, so that a build needs no Node.js. The
# assembler reads these files, and ccache cannot store such a source, so it is compiled by itself.
# Link-time optimization would run the assembler later, without the folder.
set(dist ${CMAKE_SOURCE_DIR}/web/dist)
file(GLOB assets CONFIGURE_DEPENDS ${dist}/*)
configure_file(assets.cc.in ${CMAKE_BINARY_DIR}/gen/assets.cc COPYONLY)
set_source_files_properties(${CMAKE_BINARY_DIR}/gen/assets.cc TARGET_DIRECTORY http PROPERTIES
                            OBJECT_DEPENDS "${assets}" SKIP_PRECOMPILE_HEADERS ON
                            COMPILE_OPTIONS "-Wa,-I${dist};-I${dist};-fno-lto")
target_sources(http PRIVATE ${CMAKE_BINARY_DIR}/gen/assets.cc)
