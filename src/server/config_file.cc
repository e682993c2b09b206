// SPDX-License-Identifier: Apache-2.0
#include "server/config_file.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/status.h"

namespace quorate::server {
namespace {

bool is_bare(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' ||
         c == '-' || c == '.';
}

class Parser {
 public:
  Parser(std::string_view text, std::string_view file) : text_(text), file_(file) {}

  ParsedFile run() {
    for (skip_blank(true); at_ < text_.size(); skip_blank(true)) {
      name_.clear();
      within_ = Within::kLine;
      if (const Status status = statement(); !status.ok()) {
        out_.problems.push_back({origin(), status.message(), name_});
        pass_over();
      }
    }
    return std::move(out_);
  }

 private:
  // The part of the file to skip after an error, because it cannot be read without the faulty part.
  enum class Within : uint8_t { kLine, kList, kSection };

  [[nodiscard]] std::string origin() const {
    return std::string(file_) + ":" + std::to_string(line_);
  }
  [[nodiscard]] static Status wrong(std::string text) {
    return Status(Code::kInvalidArgument, std::move(text));
  }

  Status statement() {
    RETURN_IF_ERROR(text_[at_] == '[' ? section() : setting());
    skip_blank(false);
    return at_ == text_.size() || text_[at_] == '\n' ? Status::success()
                                                     : wrong("unexpected text after the value");
  }

  // Skips to the next statement: the next line; after a list the next line that is no part of one;
  // after a section without a name the next section.
  void pass_over() {
    do {
      at_ = std::min(text_.find('\n', at_), text_.size());
      skip_blank(true);
    } while (at_ < text_.size() && !begins_again());
  }

  [[nodiscard]] bool begins_again() const {
    const std::string_view line = text_.substr(at_, text_.find('\n', at_) - at_);
    const bool is_section = line[0] == '[';
    return within_ == Within::kLine || is_section ||
           (within_ == Within::kList && is_bare(line[0]) && line.find('=') != line.npos);
  }

  // Skips spaces and comments; line ends too if `lines`.
  void skip_blank(bool lines) {
    while (at_ < text_.size()) {
      const char c = text_[at_];
      if (c == '#') {
        at_ = std::min(text_.find('\n', at_), text_.size());
      } else if (c == ' ' || c == '\t' || c == '\r') {
        ++at_;
      } else if (c == '\n' && lines) {
        ++at_;
        ++line_;
      } else {
        return;
      }
    }
  }

  bool consume(char c) {
    if (at_ < text_.size() && text_[at_] == c) {
      ++at_;
      return true;
    }
    return false;
  }

  std::string bare() {
    const size_t begin = at_;
    while (at_ < text_.size() && is_bare(text_[at_])) {
      ++at_;
    }
    return std::string(text_.substr(begin, at_ - begin));
  }

  Status section() {
    consume('[');
    skip_blank(false);
    section_ = bare();
    skip_blank(false);
    within_ = section_.empty() ? Within::kSection : Within::kLine;
    if (section_.empty() || !consume(']')) {
      return wrong("a section must be written as [name]");
    }
    return Status::success();
  }

  Status setting() {
    Setting setting;
    setting.origin = origin();
    const std::string name = bare();
    skip_blank(false);
    name_ = name.empty() || section_.empty() ? name : section_ + "." + name;
    if (name.empty() || !consume('=')) {
      return wrong("expected 'name = value' or '[section]'");
    }
    setting.name = name_;
    skip_blank(false);
    RETURN_IF_ERROR(consume('[') ? list(setting) : value(setting));
    const auto other = std::find_if(out_.settings.begin(), out_.settings.end(),
                                    [this](const Setting& each) { return each.name == name_; });
    if (other != out_.settings.end()) {
      return wrong("'" + name_ + "' was set at " + other->origin + " already");
    }
    out_.settings.push_back(std::move(setting));
    return Status::success();
  }

  Status list(Setting& setting) {
    setting.list = true;
    within_ = Within::kList;
    skip_blank(true);
    while (!consume(']')) {
      RETURN_IF_ERROR(value(setting));
      skip_blank(true);
      if (!consume(',') && (at_ == text_.size() || text_[at_] != ']')) {
        return wrong("expected ',' or ']' in a list");
      }
      skip_blank(true);
    }
    within_ = Within::kLine;
    return Status::success();
  }

  Status value(Setting& setting) {
    if (consume('"')) {
      return quoted(setting);
    }
    const std::string text = bare();
    const bool number = !text.empty() && text.find_first_not_of("0123456789_") == std::string::npos;
    if (text.empty()) {
      return wrong("the value is missing");
    }
    if (text != "true" && text != "false" && !number) {
      return wrong("text needs quotes: \"" + text + "\"");
    }
    setting.values.push_back(text);
    return Status::success();
  }

  Status quoted(Setting& setting) {
    std::string text;
    while (at_ < text_.size() && text_[at_] != '\n') {
      const char c = text_[at_++];
      if (c == '"') {
        setting.values.push_back(std::move(text));
        return Status::success();
      }
      if (c != '\\') {
        text += c;
        continue;
      }
      const std::optional<char> escaped = escape();
      if (!escaped) {
        return wrong("only \\\" \\\\ \\n and \\t may follow a backslash");
      }
      text += *escaped;
    }
    return wrong("the closing quote is missing");
  }

  std::optional<char> escape() {
    switch (at_ < text_.size() ? text_[at_++] : '\0') {
      case '"': return '"';
      case '\\': return '\\';
      case 'n': return '\n';
      case 't': return '\t';
      default: return std::nullopt;
    }
  }

  const std::string_view text_;
  const std::string_view file_;
  size_t at_ = 0;
  int line_ = 1;
  std::string section_;
  std::string name_;  // of the setting at hand
  Within within_ = Within::kLine;
  ParsedFile out_;
};

}  // namespace

ParsedFile parse_config_file(std::string_view text, std::string_view file) {
  return Parser(text, file).run();
}

}  // namespace quorate::server
