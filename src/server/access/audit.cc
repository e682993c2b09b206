// SPDX-License-Identifier: Apache-2.0
#include "server/access/audit.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <boost/json/object.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <cerrno>
#include <charconv>
#include <cstring>
#include <filesystem>
#include <map>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "server/access/secrets.h"

namespace quorate::server {
namespace {

namespace json = boost::json;

constexpr std::string_view kChainField = ",\"chain\":\"";
constexpr size_t kFieldBytesMax = 1024;
// An upper bound for a line: four fields, in which JSON may expand each byte to six (\u0001), plus
// the fixed part.
constexpr size_t kLineBytesMax = 4 * 6 * kFieldBytesMax + 1024;
// A chain has about this many files, so that the removal of one leaves most of its lines.
constexpr uint64_t kFilesPerChain = 8;
constexpr uint64_t kAuditFileBytesMax = 64 * 1024 * 1024;
// Denials and started requests each get this fraction of the size limit, and changes get the rest.
constexpr uint64_t kSideShareDivisor = 8;
constexpr std::string_view kRotatedFileSuffix = ".log";

Status file_error(const std::string& path) {
  return {Code::kUnavailable, str_format("{}: {}", path, std::strerror(errno))};
}

// Names and paths are untrusted, so they are truncated, and escaped unless they are valid UTF-8.
std::string sanitize(std::string_view text) {
  const std::string bounded(text.substr(0, kFieldBytesMax));
  if (is_utf8(bounded)) {
    return bounded;
  }
  return percent_encode(bounded);
}

// A line of the audit log, split into its body and its hash in the hash chain.
struct AuditLine {
  std::string_view body;
  std::string_view chain_hash;
};

bool split_line(std::string_view line, AuditLine& parts) {
  const size_t at = line.rfind(kChainField);
  if (at == std::string_view::npos || !line.ends_with("\"}")) {
    return false;
  }
  parts.body = line.substr(0, at);
  parts.chain_hash = line.substr(at + kChainField.size());
  parts.chain_hash.remove_suffix(2);
  return parts.chain_hash.size() == kInitialChainHash.size();
}

std::string next_chain_hash(std::string_view previous_hash, std::string_view body) {
  return hex(sha256(std::string(previous_hash).append(body)));
}

uint64_t line_number_of(std::string_view body) {
  boost::system::error_code error;
  const json::value value = json::parse(std::string(body) + "}", error);
  const json::value* number = nullptr;
  if (!error && value.is_object()) {
    number = value.get_object().if_contains("line");
  }
  if (number == nullptr || !number->is_int64()) {
    return 0;
  }
  return static_cast<uint64_t>(number->get_int64());
}

// Describes the last complete line of an audit file. New lines are appended after that line.
struct AuditTail {
  uint64_t bytes = 0;   // excluding a partial line left by a power cut
  uint64_t number = 0;  // the last line's number; 0 if there is none
  std::string chain_hash{kInitialChainHash};
};

Result<AuditTail> read_tail(int file, const std::string& path) {
  struct stat file_stat{};
  if (file < 0 || ::fstat(file, &file_stat) != 0) {
    return file_error(path);
  }
  const auto size = static_cast<uint64_t>(file_stat.st_size);
  const uint64_t begin = size > 2 * kLineBytesMax ? size - 2 * kLineBytesMax : 0;
  std::string tail(size - begin, '\0');
  if (::pread(file, tail.data(), tail.size(), static_cast<off_t>(begin)) !=
      static_cast<ssize_t>(tail.size())) {
    return file_error(path);
  }
  const size_t last_newline = tail.rfind('\n');
  if (last_newline == std::string::npos && begin == 0) {
    return AuditTail();
  }
  tail.resize(last_newline == std::string::npos ? 0 : last_newline);
  const size_t previous_newline = tail.rfind('\n');
  AuditLine line;
  const bool is_parsed =
      split_line(std::string_view(tail).substr(
                     previous_newline == std::string::npos ? 0 : previous_newline + 1),
                 line);
  const uint64_t number = is_parsed ? line_number_of(line.body) : 0;
  if (number == 0) {
    return Status(Code::kCorrupted,
                  path + ": its last line is not an audit record; move the file away");
  }
  return AuditTail{begin + last_newline + 1, number, std::string(line.chain_hash)};
}

Result<AuditTail> read_tail(const std::string& path) {
  const int file = ::open(path.c_str(), O_RDONLY | O_CLOEXEC);
  Result<AuditTail> tail = read_tail(file, path);
  ::close(file);
  return tail;
}

// Returns the number in the name of a rotated file of the chain `name`, or 0 for any other file.
uint64_t log_file_number(std::string_view file, std::string_view name) {
  const std::string prefix = std::string(name) + "-";
  if (!file.starts_with(prefix) || !file.ends_with(kRotatedFileSuffix)) {
    return 0;
  }
  file = file.substr(prefix.size(), file.size() - prefix.size() - kRotatedFileSuffix.size());
  uint64_t number = 0;
  const auto [end, error] = std::from_chars(file.data(), file.data() + file.size(), number);
  if (error == std::errc() && end == file.data() + file.size()) {
    return number;
  }
  return 0;
}

// Returns 0 if the file has been moved away.
uint64_t audit_file_bytes(const std::string& path) {
  std::error_code error;
  const uint64_t bytes = std::filesystem::file_size(path, error);
  return error ? 0 : bytes;
}

std::string removal_action(uint64_t last_line) {
  return str_format("remove lines up to {}", last_line);
}

Status chain_error(uint64_t number, const std::string& reason) {
  return Status(Code::kCorrupted,
                str_format("line {} {}: the log was tampered with", number, reason));
}

Status missing_lines_error(uint64_t first_line_number, uint64_t last_line_number) {
  std::string lines = str_format("line {} is", first_line_number);
  if (last_line_number > first_line_number) {
    lines = str_format("lines {} to {} are", first_line_number, last_line_number);
  }
  return Status(Code::kCorrupted,
                lines + " missing: the log was tampered with, or not all of its files were given");
}

}  // namespace

// ---- the log ------------------------------------------------------------------------------------

AuditLog::AuditLog(const env::Clock& clock, const std::string& directory, uint32_t node,
                   uint64_t bytes_max)
    : clock_(clock),
      changes_(clock,
               {directory, kAuditChanges, node, bytes_max - 2 * (bytes_max / kSideShareDivisor)}),
      denials_(clock, {directory, kAuditDenials, node, bytes_max / kSideShareDivisor}),
      starts_(clock, {directory, kAuditStarts, node, bytes_max / kSideShareDivisor}) {}

AuditLog::~AuditLog() {
  log_counts();
  end_sync(begin_sync()());
}

Result<std::unique_ptr<AuditLog>> AuditLog::open(const env::Clock& clock,
                                                 const std::string& directory, uint32_t node,
                                                 uint64_t bytes_max) {
  std::unique_ptr<AuditLog> audit(new AuditLog(clock, directory, node, bytes_max));
  RETURN_IF_ERROR(audit->changes_.open());
  RETURN_IF_ERROR(audit->denials_.open());
  RETURN_IF_ERROR(audit->starts_.open());
  return audit;
}

void AuditLog::record(const AuditEvent& event) {
  const int64_t second = clock_.wall().millis() / 1000;
  const int64_t elapsed_seconds =
      std::max<int64_t>(second - std::exchange(current_second_, second), 0);
  denial_tokens_ =
      std::min(denial_tokens_ + std::min(elapsed_seconds, kDenialBurstMax), kDenialBurstMax);
  if (event.is_denied && denial_tokens_ == 0) {
    return denials_.count_dropped();
  }
  if (event.is_denied) {
    --denial_tokens_;
    return denials_.append(event);
  }
  if (event.outcome == "served" && !is_first_in_minute(event, second / 60)) {
    return;
  }
  AuditEvent logged = event;
  std::string summary;
  const auto key_of = [](const AuditEvent& audit_event) {
    return std::array{sanitize(audit_event.caller), sanitize(audit_event.peer),
                      sanitize(audit_event.action), sanitize(audit_event.outcome)};
  };
  const bool is_request = event.outcome == "started" || event.outcome == "requested";
  if (is_request && !repeats_.contains(key_of(event)) && !take_request_token(event, second)) {
    // The caller has exceeded its rate limit. Log only the Redis command name or the HTTP method.
    // Further requests then look identical, so they are counted instead of getting a line each.
    constexpr std::string_view kResp = "resp ";
    const size_t end = event.action.find(' ', event.action.starts_with(kResp) ? kResp.size() : 0);
    summary = std::string(event.action.substr(0, end)) + " (details omitted)";
    logged.action = summary;
    logged.peer = {};
  }
  const auto [repeat, is_new] = repeats_.try_emplace(key_of(logged), 0);
  if (is_new) {
    chain_for(event.outcome).append(logged);
  } else {
    ++repeat->second;
  }
}

// Rate-limits logging with a token bucket per caller. Returns false if no token is left. Without
// this limit, one user could soon replace all other lines with cheap requests.
bool AuditLog::take_request_token(const AuditEvent& event, int64_t second) {
  int64_t& full_at = bucket_full_at_[{std::string(event.caller), std::string(event.outcome)}];
  full_at = std::clamp(full_at, second, second + kRequestBurstMax);
  if (full_at == second + kRequestBurstMax) {
    return false;
  }
  ++full_at;
  return true;
}

bool AuditLog::is_first_in_minute(const AuditEvent& event, int64_t minute) {
  if (std::exchange(served_minute_, minute) != minute) {
    served_.clear();
  }
  const std::string_view host = event.peer.substr(0, event.peer.rfind(':'));
  return served_.insert({sanitize(event.caller), sanitize(host), sanitize(event.action)}).second;
}

void AuditLog::log_counts() {
  for (const auto& [fields, count] : std::exchange(repeats_, {})) {
    if (count > 0) {
      chain_for(fields[3]).append(
          {fields[0], fields[1], fields[2], str_format("{}, {} more", fields[3], count)});
    }
  }
  changes_.log_dropped();
  denials_.log_dropped();
  starts_.log_dropped();
}

AuditSyncJob AuditLog::begin_sync() {
  return [changes = changes_.begin_sync(), denials = denials_.begin_sync(),
          starts = starts_.begin_sync()]() mutable {
    (void)denials();  // a request is denied whether or not that can be logged
    (void)starts();
    return changes();
  };
}

void AuditLog::end_sync(const Status& status) {
  if (!status.ok()) {
    changes_.set_failed();
  }
}

// ---- one chain of files -------------------------------------------------------------------------

// An open file or directory. A sync job shares it, because a rotation may replace it meanwhile.
class AuditChain::File {
 public:
  explicit File(std::string path, int flags = O_RDWR | O_CREAT | O_APPEND)
      : path_(std::move(path)), descriptor_(::open(path_.c_str(), flags | O_CLOEXEC, 0600)) {}
  ~File() {
    if (descriptor_ >= 0) {
      ::close(descriptor_);
    }
  }
  File(const File&) = delete;
  File& operator=(const File&) = delete;

  [[nodiscard]] int descriptor() const { return descriptor_; }  // negative if it cannot be opened
  [[nodiscard]] Status sync() const {
    if (descriptor_ < 0 || ::fdatasync(descriptor_) != 0) {
      return file_error(path_);
    }
    return Status::success();
  }

 private:
  const std::string path_;
  const int descriptor_;
};

AuditChain::AuditChain(const env::Clock& clock, Options options)
    : clock_(clock),
      options_(std::move(options)),
      file_bytes_max_(std::min(options_.bytes_max / kFilesPerChain, kAuditFileBytesMax)) {}

std::string AuditChain::path_of(std::string_view suffix) const {
  return (options_.directory + "/").append(options_.name).append(suffix).append(kRotatedFileSuffix);
}

// After a crash right after a rotation, the newest file has no line yet, and a power cut may even
// have left a partial line in the one before. The chain continues from the last complete line.
Status AuditChain::open() {
  const std::string current_path = path_of("");
  file_ = std::make_shared<File>(current_path);
  if (file_->descriptor() < 0) {
    return file_error(current_path);
  }
  const std::vector<std::string> paths = audit_files(options_.directory, options_.name);
  for (auto path = paths.rbegin(); path != paths.rend() && next_line_ == 1; ++path) {
    const Result<AuditTail> tail = read_tail(*path);
    RETURN_IF_ERROR(tail);
    if (tail->bytes < audit_file_bytes(*path) &&
        ::truncate(path->c_str(), static_cast<off_t>(tail->bytes)) != 0) {
      return file_error(*path);
    }
    next_line_ = tail->number + 1;
    chain_hash_ = tail->chain_hash;
  }
  file_bytes_ = audit_file_bytes(current_path);
  retire_old_files();
  return Status::success();
}

void AuditChain::append(const AuditEvent& event) {
  write_line(event);
  while (std::exchange(has_rotated_, false)) {
    retire_old_files();
  }
}

void AuditChain::write_line(const AuditEvent& event) {
  const json::object object = {{"line", next_line_},
                               {"at_ms", clock_.wall().millis()},
                               {"node", options_.node},
                               {"caller", sanitize(event.caller)},
                               {"peer", sanitize(event.peer)},
                               {"action", sanitize(event.action)},
                               {"outcome", sanitize(event.outcome)}};
  std::string body = json::serialize(object);
  body.pop_back();  // the closing brace
  std::string chain_hash = next_chain_hash(chain_hash_, body);
  const std::string line = body + std::string(kChainField) + chain_hash + "\"}\n";
  if (file_bytes_ > 0 && file_bytes_ + line.size() > file_bytes_max_) {
    rotate();
  }
  if (::write(file_->descriptor(), line.data(), line.size()) != static_cast<ssize_t>(line.size())) {
    failed_ = true;
    // Remove what was written of the line. An incomplete line would break the hash chain for all
    // later ones.
    (void)!::ftruncate(file_->descriptor(), static_cast<off_t>(file_bytes_));
    ++dropped_;
    return;
  }
  failed_ = false;
  file_bytes_ += line.size();
  ++next_line_;
  chain_hash_ = std::move(chain_hash);
  if (!std::ranges::contains(unsynced_files_, file_)) {
    unsynced_files_.push_back(file_);
  }
}

void AuditChain::rotate() {
  const std::string path = path_of("");
  const std::string rotated_path = path_of(str_format("-{}", next_line_ - 1));
  if (::rename(path.c_str(), rotated_path.c_str()) != 0) {
    return;  // keep writing to the old file
  }
  auto file = std::make_shared<File>(path);
  if (file->descriptor() < 0) {
    (void)::rename(rotated_path.c_str(), path.c_str());
    return;
  }
  file_ = std::move(file);
  file_bytes_ = 0;
  has_rotated_ = has_new_file_ = true;
}

// Logs the removal of the oldest files, which the next sync job carries out. It makes room for two
// files, so that the size limit also holds until then. A file whose last line is damaged stays for
// the operator to inspect, and so do the newer ones.
void AuditChain::retire_old_files() {
  std::vector<std::string> files = audit_files(options_.directory, options_.name);
  std::erase_if(files, [this](const std::string& path) {
    return path == path_of("") || std::ranges::contains(retired_paths_, path);
  });
  rotated_bytes_ = 0;
  for (const std::string& path : files) {
    rotated_bytes_ += audit_file_bytes(path);
  }
  for (const std::string& path : files) {
    if (rotated_bytes_ + 2 * file_bytes_max_ <= options_.bytes_max) {
      return;
    }
    const Result<AuditTail> tail = read_tail(path);
    if (!tail.ok()) {
      return;
    }
    write_line({"", "", removal_action(tail->number), tail->chain_hash});
    if (failed_) {
      return;
    }
    retired_paths_.push_back(path);
    rotated_bytes_ -= std::min(rotated_bytes_, tail->bytes);
  }
}

void AuditChain::log_dropped() {
  if (dropped_ > 0) {
    const uint64_t count = std::exchange(dropped_, 0);
    const std::string action = str_format("{} more events were not logged", count);
    append({.caller = "", .peer = "", .action = action, .outcome = "flood"});
    dropped_ = failed_ ? count : 0;
  }
}

// The job works from old to new, and removes a file only when the line that records its removal is
// durable. The remaining files can thus be verified after a crash.
AuditSyncJob AuditChain::begin_sync() {
  std::erase_if(retired_paths_,
                [](const std::string& path) { return ::access(path.c_str(), F_OK) != 0; });
  return [files = std::exchange(unsynced_files_, {}), retired_paths = retired_paths_,
          has_new_file = std::exchange(has_new_file_, false),
          directory = options_.directory]() -> Status {
    const auto sync_directory = [&directory] { return File(directory, O_RDONLY).sync(); };
    for (const std::shared_ptr<File>& file : files) {
      RETURN_IF_ERROR(file->sync());
    }
    if (has_new_file) {
      RETURN_IF_ERROR(sync_directory());
    }
    for (const std::string& path : retired_paths) {
      if (::unlink(path.c_str()) != 0) {
        break;
      }
      RETURN_IF_ERROR(sync_directory());
    }
    return Status::success();
  };
}

// ---- verification -------------------------------------------------------------------------------

std::vector<std::string> audit_files(const std::string& directory, std::string_view name) {
  std::map<uint64_t, std::string> found;
  std::error_code error;
  const std::filesystem::directory_iterator end;
  for (std::filesystem::directory_iterator at(directory, error); !error && at != end;
       at.increment(error)) {
    const std::string file = at->path().filename().string();
    const bool is_newest = file == std::string(name).append(kRotatedFileSuffix);
    const uint64_t number = is_newest ? UINT64_MAX : log_file_number(file, name);
    if (number != 0) {
      found[number] = str_format("{}/{}", directory, file);
    }
  }
  std::vector<std::string> files;
  for (const auto& [number, path] : found) {
    files.push_back(path);
  }
  return files;
}

AuditLogVerifier::AuditLogVerifier(KnownHashes known_hashes)
    : known_hashes_(std::move(known_hashes)),
      chain_hash_(known_hashes_.initial.empty() ? kInitialChainHash : known_hashes_.initial) {}

Status AuditLogVerifier::add(std::string_view text) {
  while (!text.empty()) {
    const size_t end = text.find('\n');
    RETURN_IF_ERROR(add_line(text.substr(0, end)));
    if (end == std::string_view::npos) {
      text = std::string_view();
    } else {
      text = text.substr(end + 1);
    }
  }
  return Status::success();
}

Status AuditLogVerifier::add_line(std::string_view raw_line) {
  AuditLine line;
  const uint64_t number = split_line(raw_line, line) ? line_number_of(line.body) : 0;
  if (number == 0) {
    return chain_error(last_line_number_ + 1, "cannot be read");
  }
  const uint64_t expected = first_line_number_ == 0 ? number : last_line_number_ + 1;
  if (number < expected) {
    return chain_error(number, str_format("comes after line {}", last_line_number_));
  }
  if (number > expected) {
    return missing_lines_error(expected, number - 1);
  }
  if (first_line_number_ == 0 && number > 1 && known_hashes_.initial.empty()) {
    unchecked_body_ = line.body;
    unchecked_hash_ = line.chain_hash;
  } else if (next_chain_hash(chain_hash_, line.body) != line.chain_hash) {
    return chain_error(number, "does not match the hash chain");
  }
  if (first_line_number_ == 0) {
    first_line_number_ = number;
  }
  last_line_number_ = number;
  chain_hash_ = line.chain_hash;
  found_required_hash_ = found_required_hash_ || chain_hash_ == known_hashes_.required;
  return check_removal(line.body);
}

// If this line records the removal of all lines before the first one, it has the chain value with
// which the first one must continue. No client can forge it: a request has a peer or a caller, and
// quotes within its fields are escaped.
Status AuditLogVerifier::check_removal(std::string_view body) {
  if (unchecked_body_.empty()) {
    return Status::success();
  }
  const auto fields_with = [this](const std::string& action_field) {
    return R"("caller":"","peer":"",")" + action_field + R"(":")" +
           removal_action(first_line_number_ - 1) + R"(","outcome":")";
  };
  std::string fields = fields_with("action");
  if (!body.contains(fields)) {
    fields = fields_with("deed");  // the line may be from 0.3.0
  }
  const size_t found = body.find(fields);
  if (found == std::string_view::npos) {
    return Status::success();
  }
  const std::string_view previous_hash =
      body.substr(found + fields.size(), kInitialChainHash.size());
  if (next_chain_hash(previous_hash, std::exchange(unchecked_body_, {})) != unchecked_hash_) {
    return chain_error(first_line_number_, "does not match the hash chain");
  }
  return Status::success();
}

Status AuditLogVerifier::finish() const {
  if (last_line_number_ == 0) {
    return Status(Code::kCorrupted,
                  "the log is empty, although a node writes a line each time it starts");
  }
  if (!unchecked_body_.empty()) {
    return missing_lines_error(1, first_line_number_ - 1);
  }
  if (!known_hashes_.required.empty() && !found_required_hash_) {
    return Status(
        Code::kCorrupted,
        str_format("no line has the chain hash {}: the log was truncated before that line{}",
                   known_hashes_.required,
                   first_line_number_ > 1 ? ", or the line was in an older file" : ""));
  }
  return Status::success();
}

}  // namespace quorate::server
