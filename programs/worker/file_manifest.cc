// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/file_manifest.h"

#include <fcntl.h>
#include <openssl/evp.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <boost/json/array.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <memory>

#include "base/format.h"
#include "base/text.h"
#include "clients/http/json_bytes.h"
#include "programs/cli/requests.h"
#include "programs/runner/fields.h"
#include "programs/system/descriptor.h"

namespace quorate::worker {

namespace json = boost::json;
using client::get_bytes;
using client::put_bytes;

namespace {

constexpr size_t kReadBytes = 256 * 1024;
constexpr size_t kDigestHexLength = 64;
// The highest value of the file list's field "format" that this worker accepts; a missing field
// means 1. A release that changes the meaning of the list must write a higher value, so that older
// workers reject the list instead of misreading it.
constexpr uint32_t kManifestFormat = 1;

bool is_below(std::string_view path, std::string_view root) {
  return path.size() > root.size() + 1 && path.starts_with(root) && path[root.size()] == '/';
}

bool has_dot_dot(std::string_view path) { return path.contains("/../") || path.ends_with("/.."); }

bool is_digest(std::string_view text) {
  return text.size() == kDigestHexLength && std::ranges::all_of(text, [](char c) {
           return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f');
         });
}

}  // namespace

std::string to_json(const FileManifest& manifest) {
  json::array files;
  for (const ManifestFile& file : manifest.files) {
    json::object object;
    put_bytes(object, "path", file.path);
    if (!file.link_target.empty()) {
      put_bytes(object, "link", file.link_target);
    } else {
      object["digest"] = file.digest;
      object["size"] = file.size;
    }
    if (file.is_executable) {
      object["executable"] = true;
    }
    files.push_back(std::move(object));
  }
  return json::serialize(
      json::object{{"roots", json::array(manifest.roots.begin(), manifest.roots.end())},
                   {"files", std::move(files)}});
}

Result<FileManifest> parse_manifest(std::string_view text) {
  boost::system::error_code error;
  const json::value value = json::parse(text, error);
  if (error || !value.is_object()) {
    return Status(Code::kInvalidArgument, "the list of files must be a JSON object");
  }
  const uint64_t format = cli::get_number(value.get_object(), "format");
  if (format > kManifestFormat) {
    return Status(
        Code::kInvalidArgument,
        str_format(
            "the file list has format {}, and this worker reads format {}: upgrade the worker",
            format, kManifestFormat));
  }
  FileManifest manifest;
  manifest.roots = runner::strings_of(runner::array_of(value.get_object(), "roots"));
  for (const std::string& root : manifest.roots) {
    if (!root.starts_with("/") || root.size() < 2 || has_dot_dot(root)) {
      return Status(Code::kInvalidArgument, "a root directory must be absolute, not " + root);
    }
  }
  for (const json::value& entry : runner::array_of(value.get_object(), "files")) {
    const json::object object = entry.is_object() ? entry.get_object() : json::object();
    const ManifestFile file = {get_bytes(object, "path"), runner::text_of(object, "digest"),
                               cli::get_number(object, "size"),
                               runner::bool_of(object, "executable"), get_bytes(object, "link")};
    const bool has_root = std::ranges::any_of(
        manifest.roots, [&file](const std::string& root) { return is_below(file.path, root); });
    if (!has_root || has_dot_dot(file.path) ||
        (file.link_target.empty() && !is_digest(file.digest))) {
      return Status(Code::kInvalidArgument, "the file list has an invalid entry: " + file.path);
    }
    manifest.files.push_back(file);
  }
  return manifest;
}

std::string digest_of_file(const std::string& path, uint64_t size) {
  const system::Descriptor file(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  const std::unique_ptr<EVP_MD_CTX, void (*)(EVP_MD_CTX*)> hash_context(EVP_MD_CTX_new(),
                                                                        EVP_MD_CTX_free);
  if (!file.is_open() || EVP_DigestInit_ex(hash_context.get(), EVP_sha256(), nullptr) != 1) {
    return "";
  }
  std::string buffer(kReadBytes, '\0');
  ssize_t count = 0;
  while ((count = read(file.get(), buffer.data(), std::min<uint64_t>(buffer.size(), size))) > 0) {
    EVP_DigestUpdate(hash_context.get(), buffer.data(), static_cast<size_t>(count));
    size -= static_cast<uint64_t>(count);
  }
  std::array<unsigned char, EVP_MAX_MD_SIZE> digest = {};
  unsigned length = 0;
  EVP_DigestFinal_ex(hash_context.get(), digest.data(), &length);
  const std::string text = hex({reinterpret_cast<const char*>(digest.data()), length});
  return count == 0 ? text : "";  // a negative count is a read error
}

// Appends a chunk of a file to `out`, as "DIGEST OFFSET SIZE\n" followed by SIZE bytes.
void append_chunk(const FileChunk& chunk, std::string& out) {
  out.append(chunk.digest).append(" ").append(std::to_string(chunk.offset)).append(" ");
  out.append(std::to_string(chunk.bytes.size())).append("\n").append(chunk.bytes);
}

bool consume_chunk(std::string_view& bytes, FileChunk& chunk) {
  const size_t end = bytes.find('\n');
  const std::string_view head = bytes.substr(0, end);
  const size_t first_space = head.find(' ');
  const size_t second_space = head.rfind(' ');
  size_t size = 0;
  if (end == std::string_view::npos || first_space == second_space ||
      !is_digest(head.substr(0, first_space)) ||
      !parse_whole_number(head.substr(first_space + 1, second_space - first_space - 1),
                          chunk.offset) ||
      !parse_whole_number(head.substr(second_space + 1), size) || size > bytes.size() - end - 1) {
    return false;
  }
  chunk.digest = head.substr(0, first_space);
  chunk.bytes = bytes.substr(end + 1, size);
  bytes.remove_prefix(end + 1 + size);
  return true;
}

}  // namespace quorate::worker
