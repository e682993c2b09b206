# The child's program is text inside the engine, so that it needs no file beside it.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS quorate_function.py)
file(READ quorate_function.py QUORATE_FUNCTION_PROGRAM)
configure_file(program.cc.in ${CMAKE_BINARY_DIR}/gen/function_program.cc @ONLY)
target_sources(programs_stream PRIVATE ${CMAKE_BINARY_DIR}/gen/function_program.cc)
