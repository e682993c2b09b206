// SPDX-License-Identifier: Apache-2.0
// Loads a plugin and runs it twice.
//   host PLUGIN DIRECTORY
#include <dlfcn.h>

#include <cstdint>
#include <cstdio>

int main(int count, char** arguments) {
  void* const plugin = count == 3 ? dlopen(arguments[1], RTLD_NOW) : nullptr;
  if (plugin == nullptr) {
    std::fprintf(stderr, "%s\n", count == 3 ? dlerror() : "usage: host PLUGIN DIRECTORY");
    return 2;
  }
  const auto count_run = reinterpret_cast<int64_t (*)(const char*)>(dlsym(plugin, "count_run"));
  const int64_t first = count_run(arguments[2]);
  const int64_t second = count_run(arguments[2]);
  std::printf("run %ld, run %ld\n", first, second);
  return first > 0 && second == first + 1 ? 0 : 1;
}
