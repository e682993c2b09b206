// SPDX-License-Identifier: Apache-2.0
// CommandBuilder: builds the arguments of a Redis command from the options of a call.
#pragma once

#include <deque>
#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "clients/cpp/options.h"
#include "quorate/client.h"

namespace quorate::wire {

// The arguments of a command. It keeps views of the strings given to it, and owns the numbers that
// it formats.
class CommandBuilder {
 public:
  CommandBuilder(std::initializer_list<std::string_view> words) : words_(words) {}

  void add(std::string_view word) { words_.push_back(word); }
  void add(std::string_view name, std::string_view text) {
    words_.insert(words_.end(), {name, text});
  }
  void add_number(uint64_t number) { add(owned_words_.emplace_back(std::to_string(number))); }
  void add(std::string_view name, uint64_t number) {
    add(name);
    add_number(number);
  }
  template <class Value>
  void add_if_set(std::string_view name, const std::optional<Value>& value) {
    if (value.has_value()) {
      add(name, *value);
    }
  }
  void add_if_set(std::string_view word, bool is_wanted) {
    if (is_wanted) {
      add(word);
    }
  }
  void add_ttl(std::optional<Duration> ttl) {
    if (ttl.has_value()) {
      add("PX", static_cast<uint64_t>(round_up_to_millis(*ttl).millis()));
    }
  }
  template <class Options>
  void add_conditions(const Options& options) {
    add_if_set("XX", options.if_present);
    add_if_set("IFVERSION", options.if_version);
    add_if_set("IFREVISION", options.if_modified);
    add_if_set("IFVALUE", options.if_value);
  }
  // Adds the arguments of KV.TXN for this transaction.
  void add(const Txn& txn);
  template <class Options>
  void add_page_options(const Options& options) {
    add_if_set("AFTER", options.resume);
    add("COUNT", options.limit);
    add_if_set("REV", options.reverse);
    add_if_set("NOVALUE", options.keys_only);
  }
  [[nodiscard]] const std::vector<std::string_view>& words() const { return words_; }

 private:
  void add_branch(std::string_view branch, const std::vector<Txn::Command>& commands);

  std::vector<std::string_view> words_;
  std::deque<std::string> owned_words_;  // a deque, so that views into it stay valid
};

// Converts the reply to KV.TXN.
[[nodiscard]] Result<TxnResult> as_txn_result(Reply reply);

}  // namespace quorate::wire
