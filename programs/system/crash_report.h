// SPDX-License-Identifier: Apache-2.0
// Reports a crash on standard error, so that it can be diagnosed from the log alone:
//
//   quorate 1.2.3 crashed: signal=SIGSEGV pid=4711
//     running script=e0e1f9fabfc9d4800c877a703b823ac0578ff8db user=ada
//     #0 0x5c1e2a luaV_execute
//     #1 0x5b4f9d luaD_call
//
// The report uses no heap memory, and runs on an alternate stack, so it works after heap corruption
// and after a stack overflow. The names come from the program's own symbol table.
//
// The linker redirects pthread_create() to this module (cmake/layers.cmake), which gives each new
// thread its alternate stack. The threads of a shared library get none, so their crashes are
// reported unless the stack has overflowed.
#pragma once

#include <initializer_list>
#include <string_view>

namespace quorate::system {

// Makes a fatal signal write the report, and then end the process as it would have without one. A
// failed ASSERT raises SIGABRT. Only main() may call this, because a library must leave signals to
// its host.
void install_crash_report();

// Both functions run on the thread that has crashed, and must be async-signal-safe.
struct CrashHooks {
  void (*save_state)() = nullptr;  // runs first, because writing the report may block
  void (*describe)() = nullptr;    // adds to the report with write_crash_line()
};
void set_crash_hooks(CrashHooks hooks);

// Writes the concatenated parts as one line of the report. It is async-signal-safe.
void write_crash_line(std::initializer_list<std::string_view> parts);

}  // namespace quorate::system
