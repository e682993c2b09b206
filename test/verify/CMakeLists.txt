quorate_layer(test/verify COLD THROWS DEPENDS clients/include/quorate clients/cpp)
quorate_program(hosts-client hosts_client_main.cc test/verify)
set_target_properties(hosts-client PROPERTIES EXCLUDE_FROM_ALL ON)
add_dependencies(tests hosts-client)
