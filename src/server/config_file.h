// SPDX-License-Identifier: Apache-2.0
// Parses the text of the configuration file; config.h defines the keys.
//
//   # a comment
//   [http]                                   the section goes before its keys: http.listen
//   listen = "0.0.0.0:8001"                  quotes around text; \" \\ \n \t inside
//   connections_max = 20000                  numbers and true/false stand bare
//   [cluster]
//   nodes = ["1=10.0.0.1:9001",              a list may span lines
//            "2=10.0.0.2:9001"]
//
// This is a subset of TOML: every such file is valid TOML, and a line that is not understood is an
// error, never skipped. Reading continues after it, so that all errors are reported at once.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace quorate::server {

struct Setting {
  std::string name;                 // with its section: "http.listen"
  std::vector<std::string> values;  // one, unless it is a list
  bool list = false;
  std::string origin;  // for errors: "quorate.conf:12", "--http-listen"
};

struct FileProblem {
  std::string origin;
  std::string text;
  std::string name;  // of the setting that it leaves without a value; may be empty
};

struct ParsedFile {
  std::vector<Setting> settings;  // each name once
  std::vector<FileProblem> problems;
};

// `file` is its name, for the origins.
[[nodiscard]] ParsedFile parse_config_file(std::string_view text, std::string_view file);

}  // namespace quorate::server
