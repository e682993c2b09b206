# The compiler cannot find a hook that is misspelled and also missing from Verb::hooks (hooks.h).
file(GLOB headers CONFIGURE_DEPENDS ../kv/verbs/*.h ../service/*/*.h)
set(stamp ${CMAKE_CURRENT_BINARY_DIR}/hooks.checked)
add_custom_command(OUTPUT ${stamp} DEPENDS ${headers} ${CMAKE_SOURCE_DIR}/tools/tidy/hooks.py
                   COMMAND Python3::Interpreter -B -m tidy.hooks ${headers}
                   COMMAND ${CMAKE_COMMAND} -E touch ${stamp}
                   WORKING_DIRECTORY ${CMAKE_SOURCE_DIR}/tools
                   COMMENT "Checking the hooks of the verbs" VERBATIM)
add_custom_target(verb_hooks DEPENDS ${stamp})
add_dependencies(verb verb_hooks)
