// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/json_fields.h"

#include <algorithm>

#include "programs/stream/connectors/field_name.h"
#include "programs/stream/connectors/json_scanner.h"

namespace quorate::stream {

using kernel::Shape;

bool JsonFields::complete(std::string_view object, const Shape& shape, std::string& result) {
  at_ = copied_ = object.data();
  end_ = at_ + object.size();
  result_ = &result;
  result.clear();
  unescaped_.clear();
  if (next() != '{' || !read_value(shape)) {
    return false;
  }
  put(end_, "");
  return true;
}

bool JsonFields::split(std::string_view object, std::vector<Member>& fields) {
  at_ = object.data();
  end_ = at_ + object.size();
  unescaped_.clear();
  const auto add = [&](Name name) {
    (void)next();
    const char* const begin = at_;
    const bool is_whole = skip_value();
    const std::string_view value(begin, at_);
    fields.push_back(
        {std::string(unquoted(name)), value.substr(0, value.find_last_not_of(" \t\r\n") + 1)});
    return is_whole && !value.empty();
  };
  if (next() == '{' && each_field(add) && next() == '\0' && at_ == end_) {
    return true;
  }
  fields.clear();
  return false;
}

bool JsonFields::read_value(const Shape& shape) {
  if (shape.kind == Shape::Kind::kObject && next() == '{') {
    return read_object(shape);
  }
  if (shape.kind == Shape::Kind::kMap && next() == '{') {
    return each_field([&](Name) { return read_value(shape.parts.front()); });
  }
  if (shape.kind == Shape::Kind::kList && next() == '[') {
    return read_list(shape.parts.front());
  }
  return skip_value();
}

// Reads the object a second time if something in it may change. Only then it is known which field
// is meant, because the one that is spelled exactly like the type may come last.
bool JsonFields::read_object(const Shape& shape) {
  struct Field {
    const char* name = nullptr;
    bool is_exact = false;
  };
  std::vector<Field> fields(shape.names.size());
  const char* const begin = at_;
  bool is_empty = true;
  bool may_change = false;
  const bool is_whole = each_field([&](Name name) {
    is_empty = false;
    const auto [number, is_exact] = find_name(unquoted(name), shape.names);
    if (number != FoundName::kNone &&
        (fields[number].name == nullptr || (is_exact && !fields[number].is_exact))) {
      fields[number] = {name.data(), is_exact};
      may_change |= !is_exact || shape.parts[number].kind != Shape::Kind::kValue;
    }
    return skip_value();
  });
  if (!is_whole) {
    return false;
  }
  at_ = may_change ? begin : at_;
  const bool is_read = !may_change || each_field([&](Name name) {
    const auto field = std::find_if(fields.begin(), fields.end(),
                                    [name](const Field& one) { return one.name == name.data(); });
    if (field == fields.end()) {
      return skip_value();
    }
    const auto number = static_cast<size_t>(field - fields.begin());
    if (!field->is_exact) {
      put(name.data(), json_text(shape.names[number]), name.size());
    }
    return read_value(shape.parts[number]);
  });
  has_.resize(fields.size());
  for (size_t i = 0; is_read && i < fields.size(); ++i) {
    has_[i] = fields[i].name != nullptr;
    if (!has_[i]) {
      put(at_ - 1, (is_empty ? "" : ",") + json_text(shape.names[i]) + ":null");
      is_empty = false;
    }
  }
  return is_read;
}

bool JsonFields::read_list(const Shape& part) {
  ++at_;
  if (next() == ']') {
    return consume(']');
  }
  do {
    if (!read_value(part)) {
      return false;
    }
  } while (consume(','));
  return consume(']');
}

bool JsonFields::each_field(const std::function<bool(Name)>& visit) {
  ++at_;
  if (next() == '}') {
    return consume('}');
  }
  do {
    if (next() != '"') {
      return false;
    }
    const char* const name = at_;
    if (!skip_text()) {
      return false;
    }
    const Name whole(name, static_cast<size_t>(at_ - name));
    if (!consume(':') || !visit(whole)) {
      return false;
    }
  } while (consume(','));
  return consume('}');
}

// The JSON functions will check whether the value is valid.
bool JsonFields::skip_value() {
  size_t depth = 0;
  while (at_ != end_) {
    const char c = *at_;
    const bool closes = c == '}' || c == ']';
    if (depth == 0 && (closes || c == ',')) {
      return true;
    }
    if (c == '"') {
      if (!skip_text()) {
        return false;
      }
      continue;
    }
    depth += c == '{' || c == '[' ? 1 : 0;
    depth -= closes ? 1 : 0;
    ++at_;
  }
  return false;
}

bool JsonFields::skip_text() {
  const char* const begin = ++at_;
  while ((at_ = std::find(at_, end_, '"')) != end_) {
    const char* plain = at_++;
    while (plain != begin && plain[-1] == '\\') {
      --plain;
    }
    if ((at_ - 1 - plain) % 2 == 0) {  // otherwise the quote is escaped
      return true;
    }
  }
  return false;
}

bool JsonFields::consume(char wanted) {
  if (next() != wanted) {
    return false;
  }
  ++at_;
  return true;
}

char JsonFields::next() {
  while (at_ != end_ && (*at_ == ' ' || *at_ == '\t' || *at_ == '\n' || *at_ == '\r')) {
    ++at_;
  }
  return at_ == end_ ? '\0' : *at_;
}

std::string_view JsonFields::unquoted(Name name) {
  name.remove_prefix(1);
  std::string_view text = name.substr(0, name.size() - 1);
  if (text.find('\\') != std::string_view::npos && !JsonScanner(name, unescaped_).read_text(text)) {
    return {};
  }
  return text;
}

void JsonFields::put(const char* place, std::string_view text, size_t replaced) {
  result_->append(copied_, place);
  result_->append(text);
  copied_ = place + replaced;
}

}  // namespace quorate::stream
