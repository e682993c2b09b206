# A client's command lasts a few milliseconds. Without this, the dynamic linker takes a third of them.
target_link_options(quorate PRIVATE $<$<CONFIG:Release>:-static-libstdc++ -static-libgcc>)
target_link_libraries(quorate PRIVATE jemalloc)
