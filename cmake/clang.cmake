# The toolchain of the presets that need Clang. Debian 12 has a current one only under a versioned
# name.
find_program(CMAKE_CXX_COMPILER NAMES clang++-22 clang++ REQUIRED)
