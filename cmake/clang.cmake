# The toolchain of the presets that need Clang. Debian has a current one only under a versioned
# name.
find_program(CMAKE_CXX_COMPILER NAMES clang++-22 clang++ REQUIRED)

# Clang would use the C++ library of the system's GCC, which may be too old.
execute_process(COMMAND c++ -print-libgcc-file-name OUTPUT_VARIABLE libgcc
                COMMAND_ERROR_IS_FATAL ANY)
cmake_path(GET libgcc PARENT_PATH gcc_folder)
cmake_path(NORMAL_PATH gcc_folder)
set(CMAKE_CXX_FLAGS_INIT --gcc-install-dir=${gcc_folder})
set(CMAKE_EXE_LINKER_FLAGS_INIT -Wl,-rpath,${gcc_folder})
