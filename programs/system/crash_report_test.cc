// SPDX-License-Identifier: Apache-2.0
#include "programs/system/crash_report.h"

#include <gtest/gtest.h>
#include <pthread.h>
#include <sys/resource.h>

#include <csignal>
#include <cstdlib>

#include "base/assert.h"

namespace quorate::system {
namespace {

using ::testing::KilledBySignal;

// Runs in the child of a death test. A sanitizer's handler would exit with a code of its own.
void install_in_child() {
  const rlimit no_core = {};
  ::setrlimit(RLIMIT_CORE, &no_core);
  std::signal(SIGSEGV, SIG_DFL);
  std::signal(SIGABRT, SIG_DFL);
  install_crash_report();
}

[[gnu::noinline]] void break_an_invariant(int count) { ASSERT(count == 0, "nothing is left"); }

[[gnu::noinline]] void* recurse_forever(void* caller) {
  void* volatile frame[16] = {caller};
  if (frame[1] == nullptr) {
    frame[2] = recurse_forever(__builtin_frame_address(0));
  }
  return frame[2];
}

[[gnu::noinline]] int call_invalid_address() {
  int (*volatile function)() = reinterpret_cast<int (*)()>(16);
  return function() + 1;
}

void overflow_in_thread_that_blocks_signals() {
  sigset_t all_signals;
  sigfillset(&all_signals);
  ::pthread_sigmask(SIG_SETMASK, &all_signals, nullptr);
  pthread_t thread;
  ::pthread_create(&thread, nullptr, recurse_forever, nullptr);
  ::pthread_join(thread, nullptr);
}

// ThreadSanitizer blocks all signals while it runs a handler.
void crash_in_signal_handler() {
  sigset_t none;
  sigemptyset(&none);
  ::pthread_sigmask(SIG_SETMASK, &none, nullptr);
  (void)std::raise(SIGSEGV);
}

TEST(crash_report, a_failed_assertion_reports_the_version_and_its_callers) {
  EXPECT_EXIT((install_in_child(), break_an_invariant(1)), KilledBySignal(SIGABRT),
              "nothing is left\n.* " QUORATE_VERSION
              " crashed: signal=SIGABRT pid=[0-9]+\n.*assert_failed.*break_an_invariant");
}

TEST(crash_report, a_stack_overflow_is_reported_in_any_thread) {
  EXPECT_EXIT((install_in_child(), recurse_forever(nullptr)), KilledBySignal(SIGSEGV),
              "signal=SIGSEGV.*#63 [^\n]*recurse_forever[^\n]*\n$");
  EXPECT_EXIT((install_in_child(), overflow_in_thread_that_blocks_signals()),
              KilledBySignal(SIGSEGV), "signal=SIGSEGV.*recurse_forever");
}

TEST(crash_report, a_call_through_a_damaged_pointer_reports_the_caller) {
  EXPECT_EXIT((install_in_child(), std::exit(call_invalid_address())), KilledBySignal(SIGSEGV),
              "#0 [^\n]*call_invalid_address");
}

TEST(crash_report, a_crash_during_the_report_does_not_change_the_signal) {
  const CrashHooks hooks = {.save_state = [] { write_crash_line({"saved"}); },
                            .describe =
                                [] {
                                  write_crash_line({"one\n", "line"});
                                  crash_in_signal_handler();
                                }};
  EXPECT_EXIT((install_in_child(), set_crash_hooks(hooks), std::abort()), KilledBySignal(SIGABRT),
              "saved\n.*signal=SIGABRT.*\none\\?line\n$");
}

}  // namespace
}  // namespace quorate::system
