# The toolchain of the presets that need Clang 16 or later. Debian 12 has that only under a
# versioned name, and later systems have it as their default.
find_program(CMAKE_CXX_COMPILER NAMES clang++-16 clang++ REQUIRED)
