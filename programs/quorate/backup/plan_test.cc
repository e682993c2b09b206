// SPDX-License-Identifier: Apache-2.0
// Tests of restoring from a handwritten archive whose files are truncated, corrupted or missing.
#include "programs/quorate/backup/plan.h"

#include <gtest/gtest.h>
#include <unistd.h>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>

#include <filesystem>
#include <fstream>
#include <iterator>

#include "cli/requests.h"

namespace quorate::cli {
namespace {

namespace fs = std::filesystem;
namespace json = boost::json;

class PlanOfArchive : public ::testing::Test {
 protected:
  PlanOfArchive()
      : directory_(fs::temp_directory_path() /
                   ("quorate_plan_test_" + std::to_string(::getpid()))) {
    fs::remove_all(directory_);
    fs::create_directories(directory_);
    EXPECT_TRUE(Archive::open(directory_.string())->note_archived({}).ok());
  }
  ~PlanOfArchive() override { fs::remove_all(directory_); }

  std::string path(const std::string& name) const { return (directory_ / name).string(); }

  // Each block is given as its type letter and its JSON, for example "P {...}".
  void base(const std::string& name, const std::vector<std::string>& blocks) {
    Result<BackupWriter> file = BackupWriter::open(path(name));
    ASSERT_TRUE(file.ok());
    for (const std::string& block : blocks) {
      ASSERT_TRUE(file->write(static_cast<BlockKind>(block[0]), block.substr(2)).ok());
    }
    ASSERT_TRUE(file->finish().ok());
  }
  void changes(const std::string& name, const std::vector<std::string>& blocks) {
    Result<ChangeWriter> file = ChangeWriter::open(path(name));
    ASSERT_TRUE(file.ok());
    for (const std::string& block : blocks) {
      ASSERT_TRUE(file->write(static_cast<BlockKind>(block[0]), block.substr(2)).ok());
    }
    ASSERT_TRUE(file->sync().ok());
  }

  // The base backup has two groups, at revisions 10 and 20 and at time 1 s. Two files with changes
  // to both groups follow.
  void write_archive() {
    base("base-00000001.qb",
         {R"(H {"format":3,"cluster":"c","groups":2})", R"(G {"group":1})",
          R"(P {"group":1,"entries":[{"keyspace":0,"key":"a","value":"1","version":1}]})",
          R"(C {"group":1,"revision":10,"at_ms":1000})", R"(G {"group":2})",
          R"(P {"group":2,"entries":[{"keyspace":0,"key":"b","value":"1","version":1}]})",
          R"(C {"group":2,"revision":20,"at_ms":1000})",
          R"(K {"name":"default","id":0,"revision":1,"partitions":null})",
          R"(I {"keyspace":0,"index":"ages","field":"age","unique":false})",
          R"(E {"entries":2,"at_ms":1000})"});
    changes("changes-00000002.ql",
            {R"(H {"format":3,"cluster":"c","groups":[{"group":1,"revision":10},{"group":2,)"
             R"("revision":20}]})",
             R"(K {"name":"default","id":0,"revision":1,"partitions":null})",
             R"(L {"group":1,"after":10,"through":12,"to_ms":2000,"changes":[)"
             R"({"type":"put","keyspace":0,"revision":11,"at_ms":1500,"key":"a","value":"2",)"
             R"("version":2},)"
             R"({"type":"touch","keyspace":0,"revision":12,"at_ms":1700,"key":"a","version":2,)"
             R"("expires_at_ms":9000}]})",
             R"(T {"groups":[{"group":1,"revision":12,"to_ms":2500},{"group":2,"revision":20,)"
             R"("to_ms":2500}]})"});
    changes("changes-00000003.ql",
            {R"(H {"format":3,"cluster":"c","groups":[{"group":1,"revision":12},{"group":2,)"
             R"("revision":20}]})",
             R"(K {"name":"orders","id":3,"revision":1,"partitions":1})",
             R"(L {"group":2,"after":20,"through":24,"to_ms":3500,"changes":[)"
             R"({"type":"settle","keyspace":3,"revision":21,"at_ms":3000,"settings":1},)"
             R"({"type":"put","keyspace":3,"revision":22,"at_ms":3100,"key":"o","value":"1",)"
             R"("version":1},)"
             R"({"type":"delete","keyspace":0,"revision":23,"at_ms":3200,"key":"b"},)"
             R"({"type":"unindex","keyspace":0,"revision":24,"at_ms":3300,"index":"ages"}]})",
             R"(L {"group":1,"after":12,"through":13,"to_ms":3500,"changes":[)"
             R"({"type":"put","keyspace":0,"revision":13,"at_ms":3400,"key":"a","value":"3",)"
             R"("version":3}]})"});
  }

  Result<Plan> plan(const std::string& at, std::optional<std::string> keyspace = {}) const {
    Plan::Wishes wishes{.point = {}, .keyspace = std::move(keyspace)};
    if (!at.empty()) {
      const Result<RestorePoint> point = parse_restore_point(at);
      RETURN_IF_ERROR(point);
      wishes.point = *point;
    }
    return Plan::make(directory_.string(), wishes);
  }

  // Returns "KEYSPACE:KEY=VALUE@EXPIRY" for each key in order, then the keyspaces and indexes.
  static std::string text(const Plan& plan) {
    std::map<std::string, std::string> found;
    const Status read = plan.replay([&](uint64_t, uint64_t keyspace, const json::object& entry) {
      const std::string key = std::to_string(keyspace) + ":" + get_bytes(entry, "key");
      if (entry.contains("gone")) {
        found.erase(key);
        return Status::success();
      }
      const uint64_t end = get_number(entry, "expires_at_ms");
      found[key] = get_bytes(entry, "value") + (end == 0 ? "" : "@" + std::to_string(end));
      return Status::success();
    });
    std::string text = read.ok() ? "" : read.to_string();
    for (const auto& [key, value] : found) {
      text += key + "=" + value + " ";
    }
    for (const json::object& keyspace : plan.keyspaces()) {
      text += get_bytes(keyspace, "name") + " ";
    }
    for (const Plan::IndexWish& index : plan.indexes()) {
      text += get_bytes(index.body, "index") + " ";
    }
    return text;
  }
  std::string text(const std::string& at) const {
    const Result<Plan> made = plan(at);
    return made.ok() ? text(*made) : std::string(row_of(made.status().code()).name);
  }

  std::string read(const std::string& name) const {
    std::ifstream file(path(name), std::ios::binary);
    return {std::istreambuf_iterator<char>(file), std::istreambuf_iterator<char>()};
  }
  void write(const std::string& name, const std::string& bytes) const {
    std::ofstream(path(name), std::ios::binary) << bytes;
  }

  fs::path directory_;
};

TEST_F(PlanOfArchive, each_moment_is_as_it_was) {
  write_archive();
  EXPECT_EQ(text("@1"), "0:a=1 0:b=1 default ages ");
  EXPECT_EQ(text("@1.499"), "0:a=1 0:b=1 default ages ");
  EXPECT_EQ(text("@1.5"), "0:a=2 0:b=1 default ages ");
  EXPECT_EQ(text("@1.7"), "0:a=2@9000 0:b=1 default ages ");
  EXPECT_EQ(text("@2.9"), "0:a=2@9000 0:b=1 default ages ");
  EXPECT_EQ(text("@3.1"), "0:a=2@9000 0:b=1 3:o=1 default orders ages ");
  EXPECT_EQ(text("@3.3"), "0:a=2@9000 3:o=1 default orders ");
  EXPECT_EQ(text("@3.5"), "0:a=3 3:o=1 default orders ");
  EXPECT_EQ(text(""), "0:a=3 3:o=1 default orders ");
  EXPECT_EQ(text("1:11,2:23"), "0:a=2 3:o=1 default orders ages ");
  EXPECT_EQ(text("1:13,2:20"), "0:a=3 0:b=1 default ages ");
}

TEST_F(PlanOfArchive, a_transaction_is_there_whole_or_not_at_all) {
  write_archive();
  // A command with three changes spans two pages. The second page follows in a new file.
  const std::string head =
      R"(H {"format":3,"cluster":"c","groups":[{"group":1,"revision":13},{"group":2,)"
      R"("revision":24}]})";
  const auto change = [](int revision, const std::string& key, const std::string& more) {
    return R"({"type":"put","keyspace":0,"revision":)" + std::to_string(revision) +
           R"(,"at_ms":4000,"key":")" + key + R"(","value":"9","version":1)" + more + "}";
  };
  const std::string page = R"(L {"group":1,"after":13,"through":15,"to_ms":4000,"changes":[)" +
                           change(14, "x", R"(,"more":true)") + "," +
                           change(15, "y", R"(,"more":true)") + "]}";
  const std::string rest = R"(L {"group":1,"after":15,"through":16,"to_ms":4100,"changes":[)" +
                           change(16, "z", "") + "]}";
  changes("changes-00000004.ql", {head, page});
  EXPECT_EQ(text(""), "0:a=3 3:o=1 default orders ");
  EXPECT_EQ(plan("")->through(), (Revisions{{1, 13}, {2, 24}}));
  fs::remove(path("changes-00000004.ql"));
  changes("changes-00000004.ql", {head, page, rest});
  EXPECT_EQ(text(""), "0:a=3 0:x=9 0:y=9 0:z=9 3:o=1 default orders ");
  EXPECT_EQ(text("1:14,2:24"), "0:a=3 3:o=1 default orders ");
  EXPECT_EQ(text("1:16,2:24"), "0:a=3 0:x=9 0:y=9 0:z=9 3:o=1 default orders ");
}

TEST_F(PlanOfArchive, a_hole_leaves_what_is_before_it) {
  write_archive();
  fs::remove(path("changes-00000002.ql"));
  const Result<Plan> part = Plan::make(directory_.string(), {.takes_less = true});
  ASSERT_TRUE(part.ok()) << part.status().to_string();
  EXPECT_EQ(part->known_ms(), 1000u);
  EXPECT_EQ(part->shortfall().code(), Code::kCorrupted);
}

TEST_F(PlanOfArchive, a_block_of_another_shape_is_refused_whatever_its_checksum) {
  const auto code_with = [&](const std::string& page) {
    fs::remove(path("odd.qb"));
    base("odd.qb", {R"(H {"format":3,"cluster":"c","groups":1})", R"(G {"group":1})", "P " + page,
                    R"(C {"group":1,"revision":1,"at_ms":1})", R"(E {"entries":0,"at_ms":1})"});
    return read_contents(path("odd.qb")).status().code();
  };
  EXPECT_EQ(code_with(R"({"group":1,"entries":[]})"), Code::kOk);
  for (const char* const page : {R"({"group":-1})", R"({"group":1.5})", R"({"group":"1"})",
                                 R"({"group":1,"entries":[7]})", "[]"}) {
    EXPECT_EQ(code_with(page), Code::kCorrupted) << page;
  }
}

TEST_F(PlanOfArchive, a_moment_outside_is_refused) {
  write_archive();
  EXPECT_EQ(text("@0.999"), "precondition_failed") << "before the base";
  EXPECT_EQ(text("@3.501"), "precondition_failed") << "behind what is known";
  EXPECT_EQ(text("1:9,2:20"), "precondition_failed");
  EXPECT_EQ(text("1:14,2:20"), "precondition_failed");
  EXPECT_EQ(text("1:11"), "invalid_argument") << "nothing is said of the other group";
  EXPECT_EQ(text("11"), "invalid_argument") << "of which group?";
}

TEST_F(PlanOfArchive, one_keyspace_needs_the_groups_that_it_is_in) {
  write_archive();
  EXPECT_EQ(text(*plan("2:22", "orders")), "3:o=1 orders ");
  EXPECT_EQ(plan("1:11", "orders").status().code(), Code::kInvalidArgument);
  EXPECT_EQ(plan("@2", "orders").status().code(), Code::kNotFound) << "it was not there yet";
}

TEST_F(PlanOfArchive, a_missing_file_ends_what_can_be_restored) {
  write_archive();
  fs::remove(path("changes-00000002.ql"));
  EXPECT_EQ(text("@1"), "0:a=1 0:b=1 default ages ");
  EXPECT_EQ(text("@1.5"), "corrupted");
  EXPECT_EQ(text(""), "corrupted");
  EXPECT_EQ(text("1:10,2:22"), "0:a=1 0:b=1 3:o=1 default orders ages ") << "group 2 has no gap";
}

TEST_F(PlanOfArchive, damage_anywhere_is_told_unless_nothing_needs_what_lies_behind) {
  write_archive();
  const std::string whole = read("changes-00000002.ql");
  const size_t times = whole.find(R"({"groups")") - 1 - 4 - 4;
  for (size_t at = 0; at < whole.size(); ++at) {
    std::string damaged = whole;
    damaged[at] = static_cast<char>(damaged[at] ^ 4);
    write("changes-00000002.ql", damaged);
    const Result<Plan> newest = plan("");
    if (newest.ok()) {  // the block of times is not needed: later blocks supersede it
      EXPECT_GE(at, times) << at;
      EXPECT_EQ(text(*newest), "0:a=3 3:o=1 default orders ") << at;
    } else {
      EXPECT_EQ(newest.status().code(), Code::kCorrupted) << at;
      EXPECT_NE(newest.status().message().find("changes-00000002.ql"), std::string::npos) << at;
    }
    EXPECT_EQ(text("@1"), "0:a=1 0:b=1 default ages ") << at;
  }
}

TEST_F(PlanOfArchive, the_newest_file_must_have_all_that_was_archived) {
  write_archive();
  const std::string whole = read("changes-00000003.ql");
  Result<Archive> archive = Archive::open(directory_.string());
  ASSERT_TRUE(archive->note_archived({{1, 13}, {2, 24}}).ok());
  ASSERT_TRUE(archive->note_archived({{1, 12}}).ok()) << "it never goes back";
  for (size_t at = 0; at < whole.size(); ++at) {
    const std::string cut = whole.substr(0, at);
    for (const std::string& damaged : {cut, cut + std::string(whole.size() - at, '\0'),
                                       cut + char(whole[at] ^ 4) + whole.substr(at + 1)}) {
      write("changes-00000003.ql", damaged);
      EXPECT_EQ(text(""), "corrupted") << at;
      EXPECT_EQ(text("@1"), "0:a=1 0:b=1 default ages ") << at;
    }
  }
  fs::remove(path("changes-00000003.ql"));
  EXPECT_EQ(text(""), "corrupted");
}

TEST_F(PlanOfArchive, the_newest_file_may_be_cut_off_only_where_that_is_known_to_do_no_harm) {
  write_archive();
  const std::string whole = read("changes-00000003.ql");
  ASSERT_TRUE(Archive::open(directory_.string())->note_archived({{1, 12}, {2, 20}}).ok());
  for (size_t at = 0; at <= whole.size(); ++at) {
    write("changes-00000003.ql", whole.substr(0, at));
    EXPECT_TRUE(plan("").ok()) << at;
  }
  const std::string archived = read("archived");
  for (size_t at = 0; at < archived.size(); ++at) {
    write("archived", archived.substr(0, at));
    EXPECT_EQ(text(""), "corrupted") << at;
  }
  fs::remove(path("archived"));
  EXPECT_EQ(text(""), "corrupted");
}

TEST_F(PlanOfArchive, a_file_that_was_cut_off_is_made_up_for_by_the_next_one) {
  write_archive();
  const std::string whole = read("changes-00000003.ql");
  const std::string expected = text("");
  // A restarted archiver writes a new file, which begins where the truncated file ends.
  changes("changes-00000004.ql",
          {R"(H {"format":3,"cluster":"c","groups":[{"group":1,"revision":12},{"group":2,)"
           R"("revision":20}]})",
           R"(K {"name":"orders","id":3,"revision":1,"partitions":1})",
           R"(L {"group":2,"after":20,"through":24,"to_ms":3600,"changes":[)"
           R"({"type":"settle","keyspace":3,"revision":21,"at_ms":3000,"settings":1},)"
           R"({"type":"put","keyspace":3,"revision":22,"at_ms":3100,"key":"o","value":"1",)"
           R"("version":1},)"
           R"({"type":"delete","keyspace":0,"revision":23,"at_ms":3200,"key":"b"},)"
           R"({"type":"unindex","keyspace":0,"revision":24,"at_ms":3300,"index":"ages"}]})",
           R"(L {"group":1,"after":12,"through":13,"to_ms":3600,"changes":[)"
           R"({"type":"put","keyspace":0,"revision":13,"at_ms":3400,"key":"a","value":"3",)"
           R"("version":3}]})"});
  for (size_t size = 0; size <= whole.size(); ++size) {
    write("changes-00000003.ql", whole.substr(0, size));
    EXPECT_EQ(text(""), expected) << size;
  }
}

TEST_F(PlanOfArchive, the_end_is_where_an_archiver_goes_on) {
  write_archive();
  const Result<Archive> archive = Archive::open(directory_.string());
  ASSERT_TRUE(archive.ok());
  const Result<Archive::End> end = archive->end();
  ASSERT_TRUE(end.ok());
  EXPECT_EQ(end->revisions, (Revisions{{1, 13}, {2, 24}}));
  EXPECT_EQ(end->cluster, "c");
  EXPECT_EQ(archive->last_number(), 3u);
  EXPECT_EQ(archive->first_after({{1, 12}, {2, 20}}), 1u);
  EXPECT_EQ(archive->first_after({{1, 11}, {2, 20}}), 0u);
}

TEST_F(PlanOfArchive, a_newer_base_is_taken_where_there_is_one) {
  write_archive();
  base("base-00000004.qb",
       {R"(H {"format":3,"cluster":"c","groups":2})", R"(G {"group":1})",
        R"(P {"group":1,"entries":[{"keyspace":0,"key":"a","value":"9","version":1}]})",
        R"(C {"group":1,"revision":40,"at_ms":9000})", R"(G {"group":2})",
        R"(C {"group":2,"revision":50,"at_ms":9000})",
        R"(K {"name":"default","id":0,"revision":1,"partitions":null})",
        R"(E {"entries":1,"at_ms":9000})"});
  EXPECT_EQ(text("@9"), "0:a=9 default ");
  EXPECT_EQ(text(""), "0:a=9 default ");
  EXPECT_EQ(text("@3.5"), "0:a=3 3:o=1 default orders ") << "of the base before";
  EXPECT_EQ(text("@5"), "precondition_failed") << "nobody looked";
}

}  // namespace
}  // namespace quorate::cli
