// SPDX-License-Identifier: Apache-2.0
#include "programs/system/crash_report.h"

#include <dlfcn.h>
#include <elf.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/mman.h>
#include <unistd.h>
#include <unwind.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cerrno>
#include <charconv>
#include <csignal>
#include <cstring>
#include <ctime>
#include <span>
#include <utility>

#include "programs/system/stop_signal.h"

extern "C" {
// The linker defines this symbol at the ELF header of the program in memory.
extern const Elf64_Ehdr __ehdr_start;
// Unlike __cxa_demangle(), this function does not allocate. Only the static libstdc++ exports it,
// so a program with the shared one reports mangled names.
[[gnu::weak]] int __gcclibcxx_demangle_callback(const char* name,
                                                void (*append)(const char*, size_t, void*),
                                                void* target);
int __real_pthread_create(pthread_t* thread, const pthread_attr_t* attributes,
                          void* (*function)(void*), void* argument);
}

namespace quorate::system {
namespace {

constexpr std::array kFatalSignals = {SIGABRT, SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP};
// The demangler needs about 100 KiB for a long name. The pages take no memory until a crash.
constexpr size_t kAlternateStackBytes = 256 * 1024;
// After a stack overflow, the remaining thousands of frames would only repeat the first ones.
constexpr uint64_t kReportedFramesMax = 64;
// The process ends after this time even if the report hangs, for example on a full pipe.
constexpr unsigned kReportSecondsMax = 10;

CrashHooks crash_hooks;
std::array<struct sigaction, NSIG> previous_actions;
std::atomic<int> first_fatal_signal = 0;

// A string on the stack, which drops the bytes that do not fit.
class FixedText {
 public:
  FixedText() = default;
  explicit FixedText(uint64_t number, int base = 10)
      : size_(static_cast<size_t>(std::to_chars(bytes_, std::end(bytes_), number, base).ptr -
                                  bytes_)) {}

  void append(std::string_view text) { size_ += text.copy(bytes_ + size_, kBytesMax - size_); }
  [[nodiscard]] std::string_view view() const { return {bytes_, size_}; }
  // Replaces the control characters, which damaged memory may contain, and appends a newline.
  void end_line() {
    std::replace_if(bytes_, bytes_ + size_, [](unsigned char c) { return c < ' '; }, '?');
    bytes_[size_++] = '\n';
  }

 private:
  static constexpr size_t kBytesMax = 400;
  char bytes_[kBytesMax + 1];
  size_t size_ = 0;
};

// Looks up functions in the program's file. It reads the file instead of mapping it, because the
// process may have run out of address space.
class SymbolTable {
 public:
  // The file stays open until the process ends.
  SymbolTable() {
    ::close(STDIN_FILENO);  // frees a descriptor, in case the process has none left
    file_ = ::open("/proc/self/exe", O_RDONLY | O_CLOEXEC);
    for (size_t index = 0; index < __ehdr_start.e_shnum; ++index) {
      if (const Elf64_Shdr section = read_section(index); section.sh_type == SHT_SYMTAB) {
        symbols_ = section;
        names_ = read_section(section.sh_link);
      }
    }
  }

  // Returns the mangled name of the function at this address of the file, or null. The name is
  // valid until the next call.
  [[nodiscard]] const char* name_at(uint64_t address) {
    std::array<Elf64_Sym, 256> chunk;
    for (uint64_t offset = 0; offset < symbols_.sh_size; offset += sizeof(chunk)) {
      const size_t bytes = read(symbols_.sh_offset + offset, chunk.data(),
                                std::min<size_t>(sizeof(chunk), symbols_.sh_size - offset));
      for (const Elf64_Sym& symbol : std::span(chunk).first(bytes / sizeof(Elf64_Sym))) {
        if (ELF64_ST_TYPE(symbol.st_info) == STT_FUNC &&
            address - symbol.st_value < symbol.st_size) {
          name_[read(names_.sh_offset + symbol.st_name, name_, sizeof(name_) - 1)] = '\0';
          return name_;
        }
      }
    }
    return nullptr;
  }

 private:
  size_t read(uint64_t offset, void* target, size_t bytes) const {
    const ssize_t count = ::pread(file_, target, bytes, static_cast<off_t>(offset));
    return count > 0 ? static_cast<size_t>(count) : 0;
  }
  [[nodiscard]] Elf64_Shdr read_section(size_t index) const {
    Elf64_Shdr section = {};
    read(__ehdr_start.e_shoff + index * sizeof(section), &section, sizeof(section));
    return section;
  }

  int file_ = -1;
  Elf64_Shdr symbols_ = {};
  Elf64_Shdr names_ = {};
  char name_[1024];
};

FixedText demangle(const char* name) {
  FixedText text;
  const auto append = [](const char* piece, size_t size, void* target) {
    static_cast<FixedText*>(target)->append({piece, size});
  };
  if (__gcclibcxx_demangle_callback == nullptr || !std::string_view(name).starts_with("_Z") ||
      __gcclibcxx_demangle_callback(name, append, &text) != 0) {
    text = {};
    text.append(name);
  }
  return text;
}

// The address in the line is relative to the file that has the code, as addr2line expects.
void write_frame(uint64_t number, uintptr_t address, SymbolTable& symbols) {
  uintptr_t base = __ehdr_start.e_type == ET_DYN ? reinterpret_cast<uintptr_t>(&__ehdr_start) : 0;
  const char* name = symbols.name_at(address - base);
  Dl_info library = {};
  if (name == nullptr && ::dladdr(reinterpret_cast<void*>(address), &library) != 0) {
    base = reinterpret_cast<uintptr_t>(library.dli_fbase);
    name = library.dli_sname;
  }
  const bool has_library = library.dli_fname != nullptr;
  write_crash_line({"  #", FixedText(number).view(), " 0x", FixedText(address - base, 16).view(),
                    " ", demangle(name == nullptr ? "?" : name).view(), has_library ? " in " : "",
                    has_library ? library.dli_fname : ""});
}

// Each frame is written as soon as it is found, because a damaged stack may crash the unwinder.
void write_stack_trace() {
  struct Trace {
    SymbolTable symbols;
    uint64_t frames = 0;
  } trace;
  const auto visit = [](_Unwind_Context* context, void* argument) {
    auto& [symbols, frames] = *static_cast<Trace*>(argument);
    int is_interrupted = 0;
    const uintptr_t address = _Unwind_GetIPInfo(context, &is_interrupted);
    // The frames of the signal handler precede the interrupted one. All later addresses are return
    // addresses, which may lie just beyond the calling function.
    if (address != 0 && (frames > 0 || is_interrupted != 0)) {
      write_frame(frames++, is_interrupted != 0 ? address : address - 1, symbols);
    }
    return frames < kReportedFramesMax ? _URC_NO_REASON : _URC_END_OF_STACK;
  };
  _Unwind_Backtrace(visit, &trace);
}

// The unwinder cannot start at an address without code. After a call through a damaged function
// pointer, this moves the saved registers back to the caller.
void undo_invalid_call(const siginfo_t& info, [[maybe_unused]] mcontext_t& registers) {
  if (info.si_signo != SIGSEGV || info.si_code <= 0) {
    return;  // it is no fault of this thread
  }
  [[maybe_unused]] const auto address = reinterpret_cast<uintptr_t>(info.si_addr);
#if defined(__x86_64__)
  if (static_cast<uintptr_t>(registers.gregs[REG_RIP]) == address) {
    registers.gregs[REG_RIP] = *reinterpret_cast<greg_t*>(registers.gregs[REG_RSP]) - 1;
    registers.gregs[REG_RSP] += 8;
  }
#elif defined(__aarch64__)
  if (registers.pc == address) {
    registers.pc = registers.regs[30] - 4;
  }
#endif
}

void write_crash_report(const siginfo_t& info, ucontext_t& context) {
  const int number = info.si_signo;
  sigevent event = {};
  event.sigev_notify = SIGEV_SIGNAL;
  event.sigev_signo = number;
  const itimerspec timeout = {.it_interval = {}, .it_value = {kReportSecondsMax, 0}};
  if (timer_t timer; ::timer_create(CLOCK_MONOTONIC, &event, &timer) == 0) {
    ::timer_settime(timer, 0, &timeout, nullptr);
  }
  std::signal(SIGPIPE, SIG_IGN);
  write_crash_line({program_invocation_short_name, " " QUORATE_VERSION " crashed: signal=SIG",
                    ::sigabbrev_np(number),
                    " pid=", FixedText(static_cast<uint64_t>(::getpid())).view()});
  if (crash_hooks.describe != nullptr) {
    crash_hooks.describe();
  }
  undo_invalid_call(info, context.uc_mcontext);
  write_stack_trace();
}

// This handler runs again if the report crashes or times out, or if another thread crashes too. In
// each case, the process ends by the first signal.
void handle_fatal_signal(int number, siginfo_t* info, void* context) {
  static thread_local bool is_handling = false;
  int none = 0;
  const bool is_first = first_fatal_signal.compare_exchange_strong(none, number);
  if (!std::exchange(is_handling, true)) {
    if (crash_hooks.save_state != nullptr) {
      crash_hooks.save_state();
    }
    if (is_first) {
      write_crash_report(*info, *static_cast<ucontext_t*>(context));
    } else {
      ::sleep(kReportSecondsMax);
    }
  }
  // The previous handler may be that of a sanitizer, which adds its own report.
  const int first = first_fatal_signal;
  ::sigaction(first, &previous_actions[static_cast<size_t>(first)], nullptr);
  (void)::raise(first);
  exit_by_signal(first);
}

// Returns null if there is no memory.
void* map_alternate_stack() {
  void* const memory = ::mmap(nullptr, kAlternateStackBytes, PROT_READ | PROT_WRITE,
                              MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK, -1, 0);
  return memory == MAP_FAILED ? nullptr : memory;
}

// Lets this thread handle fatal signals on `memory`. Returns its previous alternate stack.
stack_t prepare_thread_for_crash(void* memory) {
  const stack_t stack = {.ss_sp = memory, .ss_flags = 0, .ss_size = kAlternateStackBytes};
  stack_t previous = {};
  ::sigaltstack(&stack, &previous);
  // A background thread blocks all signals, and a fault would then bypass the handler.
  sigset_t fatal_signals;
  sigemptyset(&fatal_signals);
  for (const int number : kFatalSignals) {
    sigaddset(&fatal_signals, number);
  }
  ::pthread_sigmask(SIG_UNBLOCK, &fatal_signals, nullptr);
  return previous;
}

// A new thread finds this at the beginning of its alternate stack. It cannot be on the heap,
// because the allocator itself starts threads.
struct ThreadEntry {
  void* (*function)(void*);
  void* argument;
};

void* run_with_alternate_stack(void* memory) {
  const ThreadEntry entry = *static_cast<ThreadEntry*>(memory);
  const stack_t previous = prepare_thread_for_crash(memory);
  void* const result = entry.function(entry.argument);
  ::sigaltstack(&previous, nullptr);
  ::munmap(memory, kAlternateStackBytes);
  return result;
}

}  // namespace

extern "C" [[gnu::used]] int __wrap_pthread_create(pthread_t* thread,
                                                   const pthread_attr_t* attributes,
                                                   void* (*function)(void*), void* argument) {
  void* const memory = map_alternate_stack();
  if (memory == nullptr) {
    return EAGAIN;
  }
  *static_cast<ThreadEntry*>(memory) = {function, argument};
  const int error = __real_pthread_create(thread, attributes, run_with_alternate_stack, memory);
  if (error != 0) {
    ::munmap(memory, kAlternateStackBytes);
  }
  return error;
}

void install_crash_report() {
  if (void* const memory = map_alternate_stack(); memory != nullptr) {
    prepare_thread_for_crash(memory);
  }
  struct sigaction action = {};
  action.sa_flags = SA_SIGINFO | SA_ONSTACK | SA_NODEFER;
  action.sa_sigaction = handle_fatal_signal;
  for (const int number : kFatalSignals) {
    ::sigaction(number, &action, &previous_actions[static_cast<size_t>(number)]);
  }
}

void set_crash_hooks(CrashHooks hooks) { crash_hooks = hooks; }

void write_crash_line(std::initializer_list<std::string_view> parts) {
  FixedText line;
  for (const std::string_view part : parts) {
    line.append(part);
  }
  line.end_line();
  (void)!::write(STDERR_FILENO, line.view().data(), line.view().size());
}

}  // namespace quorate::system
