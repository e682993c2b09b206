// SPDX-License-Identifier: Apache-2.0
// KvComponentTest: a fixture with KeyStore and its dependencies, for testing parts of the key-value
// machine.
#pragma once

#include <gtest/gtest.h>

#include <string>
#include <string_view>

#include "kv/machine/key_store.h"
#include "kv/machine/undo_log.h"

namespace quorate::kv {

class KvComponentTest : public ::testing::Test {
 protected:
  static constexpr KeyspaceId kShop{7};

  void TearDown() override { keys.check_invariants(); }

  static Stamp second(int64_t number) { return Stamp() + Duration::seconds(number); }
  // Begins a command in a new log entry.
  const ApplyContext& next() {
    ++context.index;
    EXPECT_TRUE(keys.begin_command(context));
    return context;
  }
  void set(std::string_view key, std::string_view value, Stamp expires = Stamp::never()) {
    KeyHandle handle(kShop, key);
    keys.find(handle, next().at);
    keys.write(handle, value, expires);
  }
  std::string value_of(std::string_view key) const {
    const KeyRecord record = keys.read(kShop, key, context.at);
    std::string unpacked;
    return record.item.found() ? std::string(item_with_value(record, unpacked).value) : "(none)";
  }
  static Code refusal_of(const Answer& answer) {
    const Status* const status = std::get_if<Status>(&answer);
    return status == nullptr ? Code::kOk : status->code();
  }

  ApplyContext context{second(100), {}};
  Table table;
  ChangeSequencer sequencer;
  RedisRows rows{table, sequencer};
  KeyspaceTable keyspaces{table, rows.eviction()};
  SecondaryIndexes indexes{table};
  KeyStore keys{table, sequencer, rows, keyspaces, indexes};
  UndoLog undo{table, sequencer, keys};
};

}  // namespace quorate::kv
