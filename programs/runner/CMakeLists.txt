# The plugins are text inside the program, so that `quorate test pytest` needs no file beside it.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS
  quorate_pytest.py quorate_controller.py)
file(READ quorate_controller.py QUORATE_PYTEST_CONTROLLER)
file(READ quorate_pytest.py QUORATE_PYTEST_PLUGIN)
configure_file(plugin.cc.in ${CMAKE_BINARY_DIR}/gen/plugin.cc @ONLY)
target_sources(programs_runner PRIVATE ${CMAKE_BINARY_DIR}/gen/plugin.cc)
