// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/reply.h"

#include <optional>

#include "base/text.h"

namespace quorate::wire {
namespace {

constexpr std::string_view kCrlf = "\r\n";

std::optional<int64_t> parse_integer(std::string_view text) {
  int64_t number = 0;
  if (!parse_whole_number(text, number)) {
    return std::nullopt;
  }
  return number;
}

Reply text_reply(std::string_view text) {
  Reply reply;
  reply.kind = Reply::Kind::kText;
  reply.text = text;
  return reply;
}

}  // namespace

Status status_of_error(std::string_view text) {
  const std::string_view word = text.substr(0, text.find(' '));
  Code code = Code::kInvalidArgument;
  for (const StatusCodeInfo& info : code_table()) {
    if (info.resp_prefix == word && info.code != Code::kOk) {
      code = info.code;
    }
  }
  if (word == "WRONGPASS") {
    code = Code::kUnauthenticated;
  }
  if (word == "WRONGTYPE") {
    return Status(Code::kPreconditionFailed, std::string(text), Reason::kWrongType);
  }
  // The text may end with a reason: "PRECONDITION it is not free [lock_not_free]".
  const size_t bracket = text.ends_with(']') ? text.rfind(" [") : text.npos;
  const Reason reason = bracket == text.npos || code == Code::kInvalidArgument
                            ? Reason::kNone
                            : reason_from_name(text.substr(bracket + 2, text.size() - bracket - 3));
  return Status(code, std::string(reason == Reason::kNone ? text : text.substr(0, bracket)),
                reason);
}

ReplyParser::ParseStatus ReplyParser::parse(std::string_view& bytes, ParsedReply& out) {
  while (true) {
    ParsedReply element = Reply{};
    const size_t depth = open_arrays_.size();
    const ParseStatus parse_status = parse_value(bytes, element);
    if (parse_status != ParseStatus::kComplete) {
      return parse_status;
    }
    if (open_arrays_.size() > depth) {
      continue;  // an array has begun, its items follow
    }
    // Append the value to the innermost incomplete array. If that array is now complete, append it
    // to its parent in the same way.
    while (true) {
      if (open_arrays_.empty()) {
        out = std::move(element);
        return ParseStatus::kComplete;
      }
      PartialArray& parent = open_arrays_.back();
      if (element.ok()) {
        parent.array.items.push_back(std::move(*element));
      } else {
        parent.array.items.push_back(text_reply(element.status().message()));
        parent.array.items.back().kind = Reply::Kind::kError;
      }
      if (--parent.remaining > 0) {
        break;
      }
      element = std::move(parent.array);
      open_arrays_.pop_back();
    }
  }
}

ReplyParser::ParseStatus ReplyParser::parse_value(std::string_view& bytes, ParsedReply& out) {
  const size_t line_length = bytes.find(kCrlf);
  if (line_length == std::string_view::npos) {
    return bytes.size() > kLineBytesMax ? ParseStatus::kMalformed : ParseStatus::kIncomplete;
  }
  if (line_length == 0) {
    return ParseStatus::kMalformed;
  }
  const std::string_view rest = bytes.substr(1, line_length - 1);
  switch (bytes.front()) {
    case '+': out = text_reply(rest); break;
    case '-': out = status_of_error(rest); break;
    case ':': {
      const std::optional<int64_t> number = parse_integer(rest);
      if (!number.has_value()) {
        return ParseStatus::kMalformed;
      }
      Reply reply;
      reply.kind = Reply::Kind::kInteger;
      reply.integer = *number;
      out = std::move(reply);
      break;
    }
    case '$': return parse_bulk_string(bytes, rest, line_length, out);
    case '*': {
      const ParseStatus parse_status = begin_array(rest, out);
      if (parse_status == ParseStatus::kComplete) {
        bytes.remove_prefix(line_length + kCrlf.size());
      }
      return parse_status;
    }
    default: return ParseStatus::kMalformed;
  }
  bytes.remove_prefix(line_length + kCrlf.size());
  return ParseStatus::kComplete;
}

ReplyParser::ParseStatus ReplyParser::parse_bulk_string(std::string_view& bytes,
                                                        std::string_view number, size_t line_length,
                                                        ParsedReply& out) {
  const std::optional<int64_t> size = parse_integer(number);
  if (!size.has_value() || *size < -1 || *size > static_cast<int64_t>(kTextBytesMax)) {
    return ParseStatus::kMalformed;
  }
  const size_t begin = line_length + kCrlf.size();
  if (*size == -1) {
    out = Reply{};
    bytes.remove_prefix(begin);
    return ParseStatus::kComplete;
  }
  const size_t length = static_cast<size_t>(*size);
  if (bytes.size() < begin + length + kCrlf.size()) {
    return ParseStatus::kIncomplete;
  }
  if (bytes.substr(begin + length, kCrlf.size()) != kCrlf) {
    return ParseStatus::kMalformed;
  }
  out = text_reply(bytes.substr(begin, length));
  bytes.remove_prefix(begin + length + kCrlf.size());
  return ParseStatus::kComplete;
}

ReplyParser::ParseStatus ReplyParser::begin_array(std::string_view number, ParsedReply& out) {
  const std::optional<int64_t> size = parse_integer(number);
  if (!size.has_value() || *size < -1 || *size > static_cast<int64_t>(kItemsMax)) {
    return ParseStatus::kMalformed;
  }
  Reply reply;
  reply.kind = *size == -1 ? Reply::Kind::kNull : Reply::Kind::kArray;
  if (*size <= 0) {
    out = std::move(reply);
    return ParseStatus::kComplete;
  }
  if (open_arrays_.size() == kDepthMax) {
    return ParseStatus::kMalformed;
  }
  open_arrays_.push_back({std::move(reply), static_cast<size_t>(*size)});
  return ParseStatus::kComplete;
}

void append_command(const std::vector<std::string_view>& words, std::string& out) {
  append_array_header(words.size(), out);
  append_words(words, out);
}

void append_array_header(size_t words, std::string& out) {
  out += '*';
  out += std::to_string(words);
  out += kCrlf;
}

void append_words(const std::vector<std::string_view>& words, std::string& out) {
  for (const std::string_view word : words) {
    out += '$';
    out += std::to_string(word.size());
    out += kCrlf;
    out += word;
    out += kCrlf;
  }
}

}  // namespace quorate::wire
