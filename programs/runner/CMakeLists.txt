# The plugins are text inside the program, so that `quorate test pytest` needs no file beside it.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS
  ${path}/quorate_pytest.py ${path}/quorate_controller.py)
file(READ ${path}/quorate_controller.py QUORATE_PYTEST_CONTROLLER)
file(READ ${path}/quorate_pytest.py QUORATE_PYTEST_PLUGIN)
configure_file(${path}/plugin.cc.in gen/plugin.cc @ONLY)
target_sources(programs_runner PRIVATE ${CMAKE_BINARY_DIR}/gen/plugin.cc)
