// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/project.h"

#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <map>
#include <set>
#include <sstream>

#include "cli/client/http_client.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/discovered_tests.h"
#include "programs/runner/fields.h"
#include "programs/runner/glob.h"

namespace quorate::worker {
namespace {

namespace fs = std::filesystem;

constexpr uint64_t kBytesMax = uint64_t{8} << 30U;
constexpr std::string_view kMarker =
    ".quorate-";  // the name of each SharedFolderProbe file starts with this

bool is_part_of_build(const fs::path& path) {
  const std::string extension = path.extension().string();
  return extension != ".o" && extension != ".a" && extension != ".obj";
}

// Adds the files below `folder`. Entries that other programs remove concurrently are skipped. Any
// other error is returned, because tests might need the missing files.
Status add_tree(const fs::path& folder, bool is_build, std::set<std::string>& paths) {
  std::error_code error;
  fs::directory_iterator at(folder, fs::directory_options::skip_permission_denied, error);
  for (; !error && at != fs::directory_iterator(); at.increment(error)) {
    const std::string name = at->path().filename().string();
    std::error_code gone;
    const bool is_folder = at->is_directory(gone) && !at->is_symlink(gone);
    if (!is_folder && (!is_build || is_part_of_build(at->path()))) {
      paths.insert(at->path().string());
    } else if (is_folder && name != ".git" && !(is_build && name == "CMakeFiles")) {
      RETURN_IF_ERROR(add_tree(at->path(), is_build, paths));
    }
  }
  if (error && error != std::errc::no_such_file_or_directory) {
    return Status(Code::kUnavailable,
                  "cannot list the files of " + folder.string() + ": " + error.message());
  }
  return Status();
}

// Returns the files that git does not ignore, or nothing if `folder` is not in a work tree.
std::set<std::string> files_of_git(const fs::path& folder, bool only_tracked = false) {
  runner::LaunchSpec command;
  command.words = {"sh", "-c", "exec git -C \"$0\" ls-files $1 --exclude-standard -z 2>/dev/null",
                   folder.string(), only_tracked ? "--cached" : "--cached --others"};
  const Result<runner::CapturedOutput> listed = runner::capture(command);
  std::set<std::string> paths;
  if (!listed.ok() || listed->ending.exit_code != 0) {
    return paths;
  }
  const std::string& names = listed->output;
  for (size_t at = 0; at < names.size();) {
    const size_t end = std::min(names.find('\0', at), names.size());
    const fs::path path = folder / names.substr(at, end - at);
    paths.insert(path.string());
    std::error_code error;
    if (!fs::is_symlink(path, error) && fs::exists(path / ".git", error)) {  // a submodule
      paths.merge(files_of_git(path, only_tracked));
    }
    at = end + 1;
  }
  return paths;
}

bool has_file_at(const std::set<std::string>& paths, const std::string& place) {
  const auto inner = paths.lower_bound(place + "/");
  return paths.contains(place) || (inner != paths.end() && inner->starts_with(place + "/"));
}

// Cuts `path` off after the first component below `top` that is listed in `names`. Returns "" if
// there is no such component. For example, with the name "node_modules", "/p/node_modules/a.js"
// becomes "/p/node_modules".
std::string place_named(const std::vector<std::string>& names, const std::string& top,
                        const std::string& path) {
  size_t end = std::string::npos;
  for (const std::string& name : names) {
    const size_t at = (path + "/").find("/" + name + "/", top.size());
    if (at != std::string::npos) {
      end = std::min(end, at + 1 + name.size());
    }
  }
  if (end == std::string::npos) {
    return "";
  }
  return path.substr(0, end);
}

// Returns true for installed packages, caches, and the files of editors and test tools.
bool is_made_by_tools(const fs::directory_entry& entry) {
  constexpr std::string_view kNames[] = {
      ".DS_Store", ".coverage", ".git",    ".gradle",     ".hypothesis", ".idea",       ".nox",
      ".tox",      ".venv",     ".vscode", "__pycache__", "htmlcov",     "node_modules"};
  constexpr std::string_view kSigns[] = {"CACHEDIR.TAG", "conda-meta", "lcov.info", "pyvenv.cfg"};
  const std::string name = entry.path().filename().string();
  std::error_code gone;
  return std::ranges::count(kNames, name) > 0 || name.starts_with(kMarker) ||
         name.starts_with(".coverage.") || name.ends_with(".swp") || name.ends_with("~") ||
         (entry.is_directory(gone) && std::ranges::any_of(kSigns, [&](std::string_view sign) {
            return fs::exists(entry.path() / sign, gone);
          }));
}

bool is_chosen(const std::vector<std::string>& globs, const std::string& folder,
               const fs::path& path) {
  return std::ranges::any_of(globs, [&](const std::string& glob) {
    return runner::matches_glob(glob, path.lexically_relative(folder).string());
  });
}

// Returns the files that tests could read on this machine, including those that git ignores.
Result<std::vector<std::string>> own_files(const fs::path& top, const ProjectParts& parts) {
  std::vector<std::string> files;
  // Avoid recursive_directory_iterator, which stops if another program removes a directory.
  for (std::vector<fs::path> folders = {top}; !folders.empty();) {
    std::error_code error;
    fs::directory_iterator at(folders.back(), fs::directory_options::skip_permission_denied, error);
    folders.pop_back();
    for (; !error && at != fs::end(at); at.increment(error)) {
      std::error_code gone;
      if (is_made_by_tools(*at) || at->path() == parts.build_tree || !at->exists(gone)) {
        continue;
      }
      if (at->is_symlink(gone) || at->is_regular_file(gone)) {
        files.push_back(at->path().string());
      } else if (at->is_directory(gone)) {
        folders.push_back(at->path());
      }
    }
    if (error && error != std::errc::no_such_file_or_directory) {
      return Status(Code::kUnavailable,
                    "cannot list the files of " + top.string() + ": " + error.message());
    }
  }
  return files;
}

// Returns an error that lists git-ignored `files` and asks the user to say in quorate-test.json
// whether workers need them.
Status ask_about(const std::vector<std::string>& files) {
  constexpr size_t kNamesMax = 8;
  std::map<std::string, std::vector<std::string>> by_folder;
  for (const std::string& file : files) {
    by_folder[file.substr(0, file.find('/'))].push_back(file);
  }
  std::string names;
  size_t count = 0;
  for (const auto& [folder, inner] : by_folder) {
    if (++count <= kNamesMax) {
      if (!names.empty()) {
        names += ", ";
      }
      names += inner.front() +
               (inner.size() > 1 ? " and " + std::to_string(inner.size() - 1) + " more in " + folder
                                 : "");
    }
  }
  return Status(Code::kInvalidArgument,
                "these files would not be sent: " + names +
                    (count > kNamesMax ? " and others" : "") +
                    ". They are ignored by git or listed under 'keep'. Specify in "
                    R"(quorate-test.json which ones tests need: {"send": [GLOB], "omit": [GLOB]})");
}

// Decides which git-ignored `files` to send to workers, and adds them to `paths`. Tests may need
// such a file, but it may also be secret or very large. A file is sent if quorate-test.json lists
// it under "send", or if its path suggests that it belongs to the tests. Files listed under "omit"
// and outputs of the setup command are skipped. Any other file causes an error that asks the user
// to decide.
Status add_ignored_files(const std::vector<std::string>& files, const std::string& top,
                         const ProjectParts& parts, std::set<std::string>& paths) {
  const IgnoredFilePolicy& ignored = parts.ignored;
  std::vector<std::string> open;
  for (const std::string& file : files) {
    if (paths.contains(file)) {
      continue;
    }
    const std::string inner = file.substr(top.size()) + "/";
    const auto has = [&inner](std::string_view text) { return inner.find(text) != inner.npos; };
    const bool is_set_up =
        fs::path(place_named(parts.left_out, top, file)).parent_path() == parts.setup_folder &&
        !parts.left_out.empty();
    std::error_code gone;
    if (is_chosen(ignored.to_send, ignored.folder, file) ||
        (!has("/.") && !is_set_up && std::ranges::any_of(parts.test_paths, has))) {
      paths.insert(file);
    } else if (!is_set_up && !is_chosen(ignored.to_omit, ignored.folder, file) &&
               fs::exists(file, gone)) {
      open.push_back(file.substr(top.size() + 1));
    }
  }
  if (open.empty()) {
    return Status();
  }
  return ask_about(open);
}

Status add_test_files(const fs::path& top, const ProjectParts& parts,
                      std::set<std::string>& paths) {
  std::error_code error;
  for (const std::string& file : parts.test_files) {
    const std::string path = fs::weakly_canonical(file, error).string();
    if (!path.starts_with(top.string() + "/")) {
      return Status(Code::kInvalidArgument, "the test file " + file + " is outside of the project");
    }
    paths.insert(path);
  }
  return {};
}

// Fails if a symbolic link points to a file that is not uploaded to the workers. The link would be
// broken there, and any tests behind it would be skipped silently. Links to installed packages,
// programs and build outputs are allowed.
Status check_links(const std::set<std::string>& paths, const std::string& top,
                   const ProjectParts& parts) {
  for (const std::string& path : paths) {
    std::error_code error;
    if (!fs::is_symlink(path, error) || !place_named({"node_modules"}, top, path).empty()) {
      continue;
    }
    const std::string target = fs::canonical(path, error).string();
    if (error || (has_file_at(paths, target) && !top.starts_with(target + "/"))) {
      continue;
    }
    const bool is_inside = target.starts_with(top + "/");
    const bool is_made = is_inside && !place_named(parts.left_out, top, target).empty();
    const bool is_program =
        !is_inside && fs::is_regular_file(target, error) && access(target.c_str(), X_OK) == 0;
    const bool is_built = !parts.build_tree.empty() && (path.starts_with(parts.build_tree + "/") ||
                                                        target.starts_with(parts.build_tree + "/"));
    if (!is_made && !is_program && !is_built && !fs::is_empty(target, error)) {
      return Status(Code::kInvalidArgument,
                    "the link " + path + " leads to " + target + ", which is not sent to workers");
    }
  }
  return {};
}

}  // namespace

SharedFolderProbe::SharedFolderProbe() {
  std::error_code error;
  const fs::path path =
      fs::current_path(error) / (std::string(kMarker) + client::new_idempotency_key());
  if (std::ofstream(path)) {
    path_ = path.string();
  }
}

SharedFolderProbe::~SharedFolderProbe() {
  std::error_code error;
  fs::remove(path_, error);
}

ManifestFile describe(const std::string& path) {
  std::error_code error;
  ManifestFile file;
  file.path = path;
  if (fs::is_symlink(path, error)) {
    file.link = fs::read_symlink(path, error).string();
    return file;
  }
  const uintmax_t size = fs::file_size(path, error);
  if (error) {
    return file;  // on error, file_size() returns UINTMAX_MAX
  }
  file.size = size;
  file.is_executable =
      (fs::status(path, error).permissions() & fs::perms::owner_exec) != fs::perms::none;
  // Hash only the first `size` bytes, so that size and digest match even if the file is growing.
  file.digest = digest_of_file(path, size);
  return file;
}

Result<FileManifest> list_project(const ProjectParts& parts) {
  const std::string& root = parts.root;
  std::error_code error;
  const fs::path here = fs::current_path(error);
  const bool is_higher =
      !root.empty() && here.string().starts_with(root + "/") && !files_of_git(root).empty();
  const fs::path top = is_higher ? fs::path(root) : here;
  // Scan the directory first, and get git's file list second. A file that git does not list counts
  // as ignored, so in the opposite order a file created in between would be misclassified.
  const Result<std::vector<std::string>> own = own_files(top, parts);
  RETURN_IF_ERROR(own);
  std::set<std::string> paths = files_of_git(top);
  if (paths.empty()) {
    RETURN_IF_ERROR(add_tree(here, false, paths));
  }
  if (!parts.left_out.empty()) {
    const std::set<std::string> tracked = files_of_git(top, true);
    std::erase_if(paths, [&](const std::string& path) {
      const std::string place = place_named(parts.left_out, top.string(), path);
      return !place.empty() && !has_file_at(tracked, place);
    });
  }
  RETURN_IF_ERROR(add_test_files(top, parts, paths));
  for (const std::string& file : parts.needed) {
    paths.insert((here / file).lexically_normal().string());
  }
  FileManifest bundle;
  bundle.roots = {top.string()};
  if (!parts.build_tree.empty()) {
    const fs::path build = fs::weakly_canonical(parts.build_tree, error);
    RETURN_IF_ERROR(add_tree(build, true, paths));
    if (!build.string().starts_with(here.string() + "/") && build != here) {
      bundle.roots.push_back(build.string());
    }
  }
  const Status decided = add_ignored_files(*own, top.string(), parts, paths);
  RETURN_IF_ERROR(check_links(paths, top.string(), parts));
  RETURN_IF_ERROR(decided);
  uint64_t bytes = 0;
  for (const std::string& path : paths) {
    const bool is_outside =
        std::none_of(bundle.roots.begin(), bundle.roots.end(),
                     [&path](const std::string& each) { return path.starts_with(each + "/"); });
    const bool is_marker = fs::path(path).filename().string().starts_with(kMarker);
    if (is_outside || is_marker ||
        !(fs::is_symlink(path, error) || fs::is_regular_file(path, error))) {
      continue;  // git also lists deleted files and submodule directories
    }
    ManifestFile file = describe(path);
    bytes += file.size;
    if (bytes > kBytesMax) {
      return Status(Code::kTooLarge, "the project has more than 8 GiB of files");
    }
    if (!file.link.empty() || !file.digest.empty()) {
      bundle.files.push_back(std::move(file));
    }
  }
  return bundle;
}

namespace {

namespace fs = std::filesystem;

constexpr std::string_view kProjectFile = "quorate-test.json";
constexpr std::string_view kProjectLists[] = {"test", "lock", "keep", "send", "omit"};

// A known package manager: its lock file, its install command and the directory that it creates.
struct PackageManagerSpec {
  std::string_view tools;
  const char* lock;
  const char* manifest;
  const char* command;
  const char* folder;
};
constexpr PackageManagerSpec kInstallers[] = {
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

// Returns the current directory and its parents up to the repository root. Outside a repository,
// returns only the current directory.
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
    return wrong_project(folder, "expected a JSON object with 'test', 'setup', 'send' or 'omit'");
  }
  for (const auto& [name, value] : fields) {
    const std::vector<std::string> texts = runner::texts_of(value);
    const bool is_list = value.is_array() && texts.size() == value.get_array().size();
    const auto is_wrong_file = [is_name = name == "keep"](const std::string& each) {
      return !runner::is_inner_glob(each) ||
             each.find_first_of(is_name ? "\n/*?[" : "\n") != std::string::npos;
    };
    if (name == "setup" ? !value.is_string() : !is_list || !runner::is_among(name, kProjectLists)) {
      return wrong_project(folder,
                           std::string(name) +
                               " is unknown or has an invalid value; setup must be a string, and "
                               "test, lock, keep, send and omit must be lists of strings");
    }
    if (name != "test" && std::any_of(texts.begin(), texts.end(), is_wrong_file)) {
      return wrong_project(folder,
                           "'lock', 'send' and 'omit' must list paths below this folder; 'keep' "
                           "must list names without slashes or wildcards");
    }
  }
  return fields;
}

// Returns the command that prepares the project on a worker, such as `npm ci`. Returns nullopt if
// the directory has neither a configured setup nor a known package manager.
Result<std::optional<SetupCommand>> find_setup(const fs::path& folder, const std::string& tool) {
  if (has_file(folder, kProjectFile)) {
    const Result<boost::json::object> fields = read_project_file(folder);
    RETURN_IF_ERROR(fields);
    const SetupCommand setup = {runner::text_of(*fields, "setup"), folder,
                                runner::texts_of(runner::array_of(*fields, "lock")),
                                runner::texts_of(runner::array_of(*fields, "keep"))};
    if (setup.locks.empty() != setup.keeps.empty() ||
        (setup.command.empty() && !setup.locks.empty())) {
      return wrong_project(
          folder, "the fields 'lock' and 'keep' must be used together, and require 'setup'");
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
  for (const PackageManagerSpec& each : kInstallers) {
    const bool is_of_tool =
        (" " + std::string(each.tools) + " ").find(" " + tool + " ") != std::string::npos;
    if (is_of_tool && has_file(folder, each.lock) && has_file(folder, each.manifest) &&
        has_file(folder, each.folder)) {
      return std::optional(
          SetupCommand{each.command, folder, {each.lock, each.manifest}, {each.folder}});
    }
  }
  return std::optional<SetupCommand>();
}

// Derives the arguments of `quorate test` from the "test" script in package.json. Fails if the
// script does anything besides calling Jest or Vitest, such as running a linter, because
// `quorate test` would skip that step.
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
                  "'npm test' does more than call jest or vitest here; specify the tool, "
                  "as in 'quorate test jest'");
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
  const runner::ToolAdapter* const adapter = runner::find_adapter(tool);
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
    const Result<std::optional<SetupCommand>> setup = find_setup(folder, tool);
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
                                                " and for " + tool +
                                                "; name the tool, as in 'quorate test TOOL'");
    }
    *words = {tool};
  }
  return words;
}

}  // namespace quorate::worker
