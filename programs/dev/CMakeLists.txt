# The server must be as fast as that of `quorate`, which is linked in this way.
target_link_options(quorate-dev PRIVATE $<$<CONFIG:Release>:-static-libstdc++ -static-libgcc>)
target_link_libraries(quorate-dev PRIVATE jemalloc)
