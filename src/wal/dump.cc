// SPDX-License-Identifier: Apache-2.0
#include "wal/dump.h"

#include <algorithm>
#include <filesystem>
#include <fstream>

#include "base/format.h"
#include "base/text.h"
#include "wal/segments.h"
#include "wal/snapshot_store.h"

namespace quorate::wal {
namespace {

constexpr size_t kPayloadShownBytes = 32;

// Adapts a read-only std::ifstream to env::File, which the format readers need.
class IfstreamFile final : public env::File {
 public:
  explicit IfstreamFile(const std::string& path) : in_(path, std::ios::binary) {}
  [[nodiscard]] bool good() const { return in_.good(); }

  // A short read leaves the stream in a failed state, so each call clears that first.
  Result<uint64_t> size() override {
    in_.clear();
    in_.seekg(0, std::ios::end);
    return static_cast<uint64_t>(in_.tellg());
  }
  Result<size_t> read(uint64_t offset, std::span<char> out) override {
    in_.clear();
    in_.seekg(static_cast<std::streamoff>(offset));
    in_.read(out.data(), static_cast<std::streamsize>(out.size()));
    return static_cast<size_t>(in_.gcount());
  }
  void write(uint64_t, std::vector<std::string_view>, env::SyncMode, WriteDone done) override {
    done(read_only());
  }
  Status write_blocking(uint64_t, std::string_view) override { return read_only(); }
  Status sync_blocking() override { return read_only(); }
  Status truncate(uint64_t) override { return read_only(); }

 private:
  static Status read_only() { return {Code::kPermissionDenied, "the file is open read-only"}; }
  std::ifstream in_;
};

std::string payload_prefix(std::string_view bytes) {
  return hex(bytes.substr(0, kPayloadShownBytes)) +
         (bytes.size() > kPayloadShownBytes ? "..." : "");
}

// One output record: a line of text ("word key=value ...") or a JSON object.
class DumpRecord {
 public:
  DumpRecord(bool json, int depth, std::string_view label) : json_(json) {
    if (json) {
      out_ = "{\"what\":\"" + std::string(label) + "\"";
    } else {
      out_ = std::string(static_cast<size_t>(depth) * 2, ' ') + std::string(label);
    }
  }
  DumpRecord& number(std::string_view key, uint64_t value) {
    return raw(key, std::to_string(value));
  }
  DumpRecord& signed_number(std::string_view key, int64_t value) {
    return raw(key, std::to_string(value));
  }
  // REQUIRES: `value` needs no JSON escaping.
  DumpRecord& text_field(std::string_view key, std::string_view value) {
    return raw(key, json_ ? "\"" + std::string(value) + "\"" : std::string(value));
  }
  DumpRecord& damage(std::string_view message) {
    if (json_) {
      out_ += ",\"damage\":\"" + std::string(message) + "\"";
    } else {
      out_ += "  DAMAGED: " + std::string(message);
    }
    return *this;
  }
  [[nodiscard]] std::string to_string() const { return out_ + (json_ ? "}\n" : "\n"); }

 private:
  DumpRecord& raw(std::string_view key, const std::string& value) {
    if (json_) {
      out_ += ",\"" + std::string(key) + "\":" + value;
    } else {
      out_ += " " + std::string(key) + "=" + value;
    }
    return *this;
  }
  bool json_;
  std::string out_;
};

class SegmentDumper {
 public:
  SegmentDumper(const SegmentContents& segment, const DumpOptions& options)
      : segment_(segment), options_(options) {}

  DumpResult run() {
    DumpRecord head = make_record(0, "segment");
    head.number("number", segment_.number).number("bytes", segment_.bytes.size());
    if (segment_.unreadable_bytes > 0) {
      report_damage(head, str_format("{} bytes cannot be read", segment_.unreadable_bytes));
    }
    dump_.text += head.to_string();
    uint64_t at = 0;
    while (const auto found = next_batch(segment_, 0, at)) {
      if (found->offset > at) {
        dump_gap(at, found->offset, true);
      }
      dump_batch(*found);
      at = found->end();
    }
    if (at < segment_.bytes.size()) {
      dump_gap(at, segment_.bytes.size(), false);
    }
    return std::move(dump_);
  }

 private:
  DumpRecord make_record(int depth, std::string_view label) {
    return {options_.json, depth, label};
  }
  void report_damage(DumpRecord& record, std::string_view message) {
    record.damage(message);
    ++dump_.corruption_count;
  }

  // Reports bytes that belong to no batch. Between two batches they are damage. After the last
  // batch they are normal: zeros, old contents of a recycled file, or a torn write.
  void dump_gap(uint64_t begin, uint64_t end, bool is_between_batches) {
    const std::string_view bytes = std::string_view(segment_.bytes).substr(begin, end - begin);
    const bool is_all_zeros = bytes.find_first_not_of('\0') == std::string_view::npos;
    DumpRecord out = make_record(1, is_between_batches ? "gap" : "rest");
    out.number("at", begin)
        .number("bytes", end - begin)
        .text_field("holds", is_all_zeros ? "zeros" : "others");
    if (is_between_batches) {
      report_damage(out, "no batch can be read here");
    }
    dump_.text += out.to_string();
  }

  void dump_batch(const FoundBatch& found) {
    const BatchHeader& header = found.header;
    DumpRecord out = make_record(1, "batch");
    out.number("number", header.number)
        .number("at", found.offset)
        .number("bytes", header.total_bytes())
        .number("items", header.items)
        .number("durable", header.durable_batch)
        .number("oldest_segment", header.oldest_segment)
        .number("oldest_batch", header.first_needed_batch());
    if (found.head_damaged) {
      report_damage(out, "its first header");
    }
    if (found.tail_damaged) {
      report_damage(out, "its last header");
    }
    dump_.text += out.to_string();
    BatchItemIterator items(segment_, found);
    DirectoryItem item;
    while (items.next(item)) {
      if (!options_.group || *options_.group == item.group) {
        dump_item(item, items);
      }
    }
    if (items.repaired() || items.has_lost_items()) {
      DumpRecord note = make_record(2, "directory");
      report_damage(note, items.has_lost_items() ? "the rest of both copies" : "one of its copies");
      dump_.text += note.to_string();
    }
  }

  void dump_item(const DirectoryItem& item, const BatchItemIterator& items) {
    DumpRecord out = make_record(2, name_of(item.kind));
    out.number("group", item.group.value());
    if (item.tail_suspect) {
      out.text_field("tail", "suspect");
    }
    if (item.has_state()) {
      out.number("term", item.state.term.value())
          .number("vote", item.state.vote.value())
          .number("commit", item.state.commit.value());
    }
    if (item.kind == ItemKind::kState || item.kind == ItemKind::kBounds) {
      out.number("last", item.last.value()).number("last_term", item.last_term.value());
    }
    if (item.kind == ItemKind::kBounds) {
      out.number("compacted", item.compacted.value())
          .number("compacted_term", item.compacted_term.value());
    }
    if (item.has_records() || item.kind == ItemKind::kMissing) {
      out.number("first", item.first.value()).number("count", item.count);
    }
    dump_.text += out.to_string();
    for (size_t i = 0; i < item.records.size(); ++i) {
      dump_entry(item, i, items);
    }
  }

  void dump_entry(const DirectoryItem& item, size_t i, const BatchItemIterator& items) {
    const EntryDescriptor& record = item.records[i];
    DumpRecord out = make_record(3, "entry");
    out.number("index", (item.first + i).value())
        .number("term", record.term.value())
        .number("kind", record.kind)
        .signed_number("stamp", record.timestamp.micros())
        .number("bytes", record.bytes);
    if (options_.payloads) {
      out.text_field("payload", payload_prefix(items.payload(record)));
    }
    if (!items.is_payload_intact(record)) {
      report_damage(out, "its payload");
    }
    dump_.text += out.to_string();
  }

  const SegmentContents& segment_;
  const DumpOptions& options_;
  DumpResult dump_;
};

Result<DumpResult> dump_file(const std::filesystem::path& path, const DumpOptions& options) {
  const std::string name = path.filename().string();
  IfstreamFile file(path.string());
  if (!file.good()) {
    return Status{Code::kNotFound, path.string() + " cannot be opened"};
  }
  if (const uint32_t number = segment_number(name); number != 0) {
    const auto segment = load_segment(file, number);
    RETURN_IF_ERROR(segment);
    return dump_segment(*segment, options);
  }
  if (name.starts_with("snapshot-")) {
    return dump_snapshot(name, file, options);
  }
  return DumpResult{DumpRecord(options.json, 0, "file").text_field("name", name).to_string(), 0};
}

}  // namespace

DumpResult dump_segment(const SegmentContents& segment, const DumpOptions& options) {
  return SegmentDumper(segment, options).run();
}

DumpResult dump_snapshot(const std::string& name, env::File& file, const DumpOptions& options) {
  DumpResult dump;
  DumpRecord out(options.json, 0, "snapshot");
  out.text_field("name", name);
  // If the header is damaged, the group is unknown, so the file is shown even if options.group asks
  // for a single group.
  const auto head = read_snapshot_head(file);
  if (head.ok() && options.group && *options.group != head->group) {
    return dump;
  }
  if (head.ok()) {
    out.number("group", head->group.value())
        .number("index", head->index.value())
        .number("term", head->term.value())
        .number("header_bytes", head->header.size());
  }
  // A snapshot that is still being received has no footer, which does not count as damage.
  if (head.ok() && name.ends_with(".part")) {
    const auto valid_prefix = read_valid_prefix(file, *head);
    out.number("received", valid_prefix.ok() ? valid_prefix->bytes : 0);
  } else if (const auto verified = verify_snapshot(file); verified.ok()) {
    out.number("body_bytes", verified->bytes);
  } else {
    out.damage(verified.status().message());
    dump.corruption_count = 1;
  }
  dump.text = out.to_string();
  return dump;
}

Result<DumpResult> dump_path(const std::string& path, const DumpOptions& options) {
  std::error_code error;
  if (!std::filesystem::is_directory(path, error)) {
    return dump_file(path, options);
  }
  std::vector<std::filesystem::path> files;
  for (const auto& entry : std::filesystem::directory_iterator(path, error)) {
    files.push_back(entry.path());
  }
  std::ranges::sort(files);
  DumpResult combined;
  for (const auto& file : files) {
    const auto file_dump = dump_file(file, options);
    RETURN_IF_ERROR(file_dump);
    combined.text += file_dump->text;
    combined.corruption_count += file_dump->corruption_count;
  }
  return combined;
}

}  // namespace quorate::wal
