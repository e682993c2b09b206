// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/project.h"

#include <algorithm>
#include <filesystem>
#include <iterator>
#include <sstream>

#include "programs/runner/adapter/adapter.h"
#include "programs/runner/fields.h"
#include "programs/runner/glob.h"

namespace quorate::cli {
namespace {

namespace fs = std::filesystem;

constexpr std::string_view kProjectFile = "quorate-test.json";
constexpr std::string_view kProjectLists[] = {"test", "lock", "keep", "send", "omit"};

// A lock file, and the command that installs what it lists.
struct Installer {
  std::string_view tools;
  const char* lock;
  const char* manifest;
  const char* command;
  const char* folder;
};
constexpr Installer kInstallers[] = {
    {"pytest", "uv.lock", "pyproject.toml", "uv sync --frozen", ".venv"},
    {"jest vitest", "package-lock.json", "package.json", "npm ci", "node_modules"}};

constexpr std::pair<const char*, const char*> kSigns[] = {{"go.mod", "go"},
                                                          {"Cargo.toml", "cargo"},
                                                          {"CMakeLists.txt", "ctest"},
                                                          {"CTestTestfile.cmake", "ctest"},
                                                          {"pytest.ini", "pytest"},
                                                          {"pyproject.toml", "pytest"},
                                                          {"setup.py", "pytest"},
                                                          {"setup.cfg", "pytest"},
                                                          {"tox.ini", "pytest"},
                                                          {"conftest.py", "pytest"}};

bool has_file(const fs::path& folder, std::string_view name) {
  std::error_code error;
  return fs::exists(folder / name, error);
}

// The current folder comes first. Outside of a repository, it is the only one.
std::vector<fs::path> folders_of_repository() {
  std::error_code error;
  std::vector<fs::path> folders = {fs::current_path(error)};
  while (!has_file(folders.back(), ".git") && folders.back().has_relative_path()) {
    folders.push_back(folders.back().parent_path());
  }
  folders.resize(has_file(folders.back(), ".git") ? folders.size() : 1);
  return folders;
}

Status wrong_project(const fs::path& folder, const std::string& what) {
  return Status(Code::kInvalidArgument, (folder / kProjectFile).string() + ": " + what);
}

Result<boost::json::object> read_project_file(const fs::path& folder) {
  const Result<std::string> text = runner::read_text(folder / kProjectFile);
  RETURN_IF_ERROR(text);
  const boost::json::object fields = runner::object_from(*text);
  if (fields.empty()) {
    return wrong_project(folder, "it must be a JSON object with test, setup, send or omit");
  }
  for (const auto& [name, value] : fields) {
    const std::vector<std::string> texts = runner::texts_of(value);
    const bool is_list = value.is_array() && texts.size() == value.get_array().size();
    const auto is_wrong_file = [is_name = name == "keep"](const std::string& each) {
      return !runner::is_inner_glob(each) ||
             each.find_first_of(is_name ? "\n/*?[" : "\n") != std::string::npos;
    };
    if (name == "setup" ? !value.is_string() : !is_list || !runner::is_among(name, kProjectLists)) {
      return wrong_project(folder, std::string(name) +
                                       " is no field, or has a wrong value; setup is a text, and "
                                       "test, lock, keep, send and omit are lists of texts");
    }
    if (name != "test" && std::any_of(texts.begin(), texts.end(), is_wrong_file)) {
      return wrong_project(
          folder, "lock, send and omit must have paths below this folder, and keep plain names");
    }
  }
  return fields;
}

// Returns nothing if the folder says nothing about a set-up.
Result<std::optional<tasks::Setup>> find_setup(const fs::path& folder, const std::string& tool) {
  if (has_file(folder, kProjectFile)) {
    const Result<boost::json::object> fields = read_project_file(folder);
    RETURN_IF_ERROR(fields);
    const tasks::Setup setup = {runner::text_of(*fields, "setup"), folder,
                                runner::texts_of(runner::array_of(*fields, "lock")),
                                runner::texts_of(runner::array_of(*fields, "keep"))};
    if (setup.locks.empty() != setup.keeps.empty() ||
        (setup.command.empty() && !setup.locks.empty())) {
      return wrong_project(folder, "lock and keep need each other, and setup");
    }
    for (const std::string& lock : setup.locks) {
      if (!has_file(folder, lock)) {
        return wrong_project(folder, "the lock file " + lock + " does not exist");
      }
    }
    if (fields->contains("setup")) {
      return std::optional(setup);
    }
  }
  for (const Installer& each : kInstallers) {
    const bool is_of_tool =
        (" " + std::string(each.tools) + " ").find(" " + tool + " ") != std::string::npos;
    if (is_of_tool && has_file(folder, each.lock) && has_file(folder, each.manifest) &&
        has_file(folder, each.folder)) {
      return std::optional(
          tasks::Setup{each.command, folder, {each.lock, each.manifest}, {each.folder}});
    }
  }
  return std::optional<tasks::Setup>();
}

// The script "test" of package.json may do more than to call Jest or Vitest, such as to lint.
Result<std::vector<std::string>> recognise_script() {
  const Result<std::string> text = runner::read_text("package.json");
  const boost::json::object package = runner::object_from(text.ok() ? *text : "");
  const boost::json::object& scripts = runner::object_of(package, "scripts");
  const std::string script = runner::text_of(scripts, "test");
  std::istringstream stream(script);
  std::vector<std::string> words(std::istream_iterator<std::string>(stream), {});
  if (words.empty() || script.find("no test specified") != std::string::npos) {
    return std::vector<std::string>();
  }
  if ((words[0] != "jest" && words[0] != "vitest") || scripts.contains("pretest") ||
      scripts.contains("posttest") ||
      script.find_first_of("&|;<>$`'\"\\*(#") != std::string::npos) {
    return Status(Code::kInvalidArgument,
                  "'npm test' does more here than to call jest or vitest; name the tool");
  }
  if (words[0] == "vitest") {
    std::erase_if(words, [](const auto& word) { return word == "run" || word == "--run"; });
  }
  if (words.size() > 1) {
    words.insert(words.begin() + 1, "--");
  }
  return words;
}

}  // namespace

Result<Project> find_project(const std::string& tool) {
  const runner::Adapter* const adapter = runner::find_adapter(tool);
  Project project;
  bool has_setup = false;
  for (const fs::path& folder : folders_of_repository()) {
    const auto is_here = [&folder](std::string_view name) { return has_file(folder, name); };
    if (project.root.empty() ||
        (adapter != nullptr &&
         std::any_of(adapter->roots.begin(), adapter->roots.end(), is_here))) {
      project.root = folder;
    }
    if (project.ignored.folder.empty() && is_here(kProjectFile)) {
      const Result<boost::json::object> fields = read_project_file(folder);
      RETURN_IF_ERROR(fields);
      project.ignored = {folder, runner::texts_of(runner::array_of(*fields, "send")),
                         runner::texts_of(runner::array_of(*fields, "omit"))};
    }
    if (has_setup) {
      continue;
    }
    const Result<std::optional<tasks::Setup>> setup = find_setup(folder, tool);
    RETURN_IF_ERROR(setup);
    if (*setup) {
      has_setup = true;
      project.root = folder;
      project.setup = **setup;
    }
  }
  return project;
}

Result<std::vector<std::string>> recognise_project() {
  if (has_file(".", kProjectFile)) {
    const Result<boost::json::object> fields = read_project_file(".");
    RETURN_IF_ERROR(fields);
    if (fields->contains("test")) {
      return runner::texts_of(runner::array_of(*fields, "test"));
    }
  }
  Result<std::vector<std::string>> words = recognise_script();
  RETURN_IF_ERROR(words);
  for (const auto& [file, tool] : kSigns) {
    if (!has_file(".", file)) {
      continue;
    }
    if (!words->empty() && words->front() != tool) {
      return Status(Code::kInvalidArgument, "this folder may have tests for " + words->front() +
                                                " and for " + tool + "; name the tool");
    }
    *words = {tool};
  }
  return words;
}

}  // namespace quorate::cli
