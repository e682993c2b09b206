// SPDX-License-Identifier: Apache-2.0
// Debian's liblua5.1.a addresses stdin, stdout and stderr in a way that works only in an
// executable. The Lua in libquorate.a uses these copies instead, so that it also links into a
// shared library (prelink.cmake).
#include <cstdio>

extern "C" {
FILE* quorate_lua_stdin = stdin;
FILE* quorate_lua_stdout = stdout;
FILE* quorate_lua_stderr = stderr;
}
