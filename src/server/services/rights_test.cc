// SPDX-License-Identifier: Apache-2.0
// Compares the rights that each verb needs with testdata/rights.table, so that changes show up in a
// diff. Run `./dev test --rewrite server rights` to regenerate the table.
#include <gtest/gtest.h>

#include <cstdlib>
#include <fstream>
#include <iterator>
#include <set>
#include <string>

#include "kv/machine/state.h"
#include "service/cache/caches.h"
#include "service/lock/state.h"
#include "service/queue/state.h"
#include "service/stream/state.h"
#include "service/task/state.h"
#include "testing/tree.h"
#include "verb/permit.h"

namespace quorate::server {

using namespace verb;
namespace {

// Sets each string to the name of its field, and gives each list one item.
struct NamedFields {
  template <class T>
  void operator()(std::string_view name, T& value, const Rule& = kAnyValue) {
    if constexpr (std::same_as<T, std::string_view>) {
      value = name;
    } else if constexpr (kIsOptional<T>) {
      if constexpr (std::same_as<typename T::value_type, std::string_view>) {
        value = name;
      }
    } else if constexpr (requires { value.emplace_back(); }) {
      (*this)(name, value.emplace_back());
    } else if constexpr (kIsVariant<T>) {
      std::visit([this, name](auto& first) { (*this)(name, first); }, value);
    } else if constexpr (requires { T::fields(value, *this); }) {
      T::fields(value, *this);
    }
  }
};

// A stand-in for PermissionCheck that writes down the required rights.
struct WrittenNeeds {
  void verb(const auto& part) { report_required_rights(part, *this); }
  void name(int wanted, auto, std::string_view text) { name(wanted, text); }
  void name(int wanted, std::string_view text) {
    std::string line = (wanted & rights::kRead) != 0 ? "read " : "";
    line += (wanted & rights::kWrite) != 0 ? "write " : "";
    line += (wanted & rights::kAdmin) != 0 ? "admin " : "";
    line += (wanted & rights::kDangerous) != 0 ? "dangerous " : "";
    all.insert(line + (text.empty() ? "*" : "{" + std::string(text) + "}"));
  }
  void key(int wanted, std::string_view text) { name(wanted, "kv:" + std::string(text)); }
  void prefix(int wanted, std::string_view text) { key(wanted, std::string(text) + "..."); }
  void range(uint8_t wanted, auto, std::string_view begin, std::string_view) {
    name(wanted, begin.empty() ? "" : std::string(begin) + "...");
  }

  std::set<std::string> all;
};

template <class... V>
void add_rights(std::string_view service, const std::variant<V...>*, std::string& table) {
  const auto add = [&]<class One>(One verb) {
    if constexpr (DeclaredVerb<One>) {
      NamedFields fill;
      One::fields(verb, fill);
      WrittenNeeds needs;
      needs.verb(verb);
      std::string line = std::string(service) + " " + std::string(One::kVerb.name);
      line.resize(20, ' ');
      for (const std::string& need : needs.all) {
        line += (line.size() == 20 ? "" : "; ") + need;
      }
      table += line + (needs.all.empty() ? "nothing\n" : "\n");
    }
  };
  (add(V()), ...);
}

template <class M>
void add_rights(std::string_view service, std::string& table) {
  add_rights(service, static_cast<const typename M::Command*>(nullptr), table);
  add_rights(service, static_cast<const typename M::Query*>(nullptr), table);
}

TEST(rights, each_command_needs_the_rights_that_the_table_lists) {
  std::string table =
      "# The rights that each verb needs. {field}: over that name; *: over all names.\n"
      "# Some options need more, such as those that return an old value.\n";
  add_rights("kv", static_cast<const kv::TranslatedRequest*>(nullptr), table);
  add_rights<kv::State>("kv", table);
  add_rights<service::lock::State>("lock", table);
  add_rights<service::queue::State>("queue", table);
  add_rights<service::cache::Verbs>("cache", table);
  add_rights<service::task::State>("task", table);
  add_rights<service::stream::State>("stream", table);
  const std::string path = testing::repository_path(QUORATE_TESTDATA "/rights.table");
  if (std::getenv("QUORATE_REWRITE") != nullptr) {
    std::ofstream(path) << table;
  }
  std::ifstream file(path);
  EXPECT_EQ(std::string(std::istreambuf_iterator<char>(file), {}), table);
}

}  // namespace
}  // namespace quorate::server
