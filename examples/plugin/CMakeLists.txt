# A plugin that embeds a Quorate node, and a program that loads it. Install the library
# (docs/reference/embedding.md), and then run:
#   cmake -B build && cmake --build build && build/host build/libplugin.so data
cmake_minimum_required(VERSION 4.4)
project(quorate_plugin CXX)
find_package(quorate REQUIRED)

add_library(plugin MODULE plugin.cc)
target_include_directories(plugin PRIVATE .)
# The plugin has its own Lua and Boost.Context, which do not conflict with those inside Quorate.
target_link_libraries(plugin PRIVATE quorate::quorate lua5.1 -l:libboost_context.a)
target_link_options(plugin PRIVATE LINKER:--no-undefined)

add_executable(host host.cc)
