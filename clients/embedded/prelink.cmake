# cmake -DCXX=... -DNM=... -DOBJCOPY=... -DARCHIVE=... -P prelink.cmake
# Links the objects of ARCHIVE, Lua and Boost.Context into quorate.o, in which only the methods of
# our own classes are global. A program can then have its own Lua or Boost, in any version.
function(run)
  execute_process(COMMAND ${ARGV} COMMAND_ERROR_IS_FATAL ANY)
endfunction()

# Writes the names of the symbols in `object` whose type and name match the two patterns.
function(list_symbols object types names output)
  run(${NM} --defined-only --extern-only --portability ${object}
      COMMAND sed -nE "s/^(${names}[^ ]*) [${types}] .*/\\1/p" OUTPUT_FILE ${output})
endfunction()

# src/redis/lua/sandbox.cc explains the redirection of strcoll(), and lua_streams.cc the other one.
run(${CXX} -r -nostdlib -o lua.o -Wl,--wrap=strcoll -Wl,--whole-archive
    -l:liblua5.1-bitop.a -l:liblua5.1.a -Wl,--no-whole-archive)
run(${OBJCOPY} --redefine-sym stdin=quorate_lua_stdin --redefine-sym stdout=quorate_lua_stdout
    --redefine-sym stderr=quorate_lua_stderr lua.o)

# The section groups are dissolved. Otherwise the final link would discard our copy of an inline
# function in favour of the program's, although our local symbols refer to it.
run(${CXX} -r -nostdlib -o joined.o -Wl,--force-group-allocation
    -Wl,--whole-archive ${ARCHIVE} -Wl,--no-whole-archive lua.o -l:libboost_context.a)

# objcopy cannot make a unique symbol (the static variable of an inline function) local, unless it
# is made weak first. The list must not be empty.
list_symbols(joined.o uV "" weak.txt)
list_symbols(joined.o T "_ZNK?7quorate(8internal|[0-9]+[A-Z])" public.txt)
run(${OBJCOPY} --weaken-symbols=weak.txt joined.o)
run(${OBJCOPY} --keep-global-symbols=public.txt joined.o quorate.o)
file(REMOVE lua.o joined.o weak.txt public.txt)
