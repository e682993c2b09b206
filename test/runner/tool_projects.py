# SPDX-License-Identifier: Apache-2.0
"""Small projects with many kinds of failures, and the verdicts that `quorate test` must give.

The folder `recorded` has the output of their tools, with the project's path replaced by /project.
"""

GO_TEST = 'package p\nimport ("os"; "testing"; "time")\nvar _, _ = os.Exit, time.Sleep\n'
GO = {
    "go.mod": "module m\ngo 1.21\n",
    "a/a_test.go": GO_TEST
    + """
func TestSlow(t *testing.T) { time.Sleep(200 * time.Millisecond) }
func TestSkipped(t *testing.T) { t.Skip("not today") }
func TestTable(t *testing.T) {
    t.Run("good one", func(t *testing.T) { t.Parallel(); print("no line end") })
    t.Run("bad", func(t *testing.T) { t.Parallel(); t.Error("wrong sum") })
}
""",
    "broken/b_test.go": GO_TEST + "func TestIt(t *testing.T) { missing() }\n",
    "main/m_test.go": GO_TEST
    + """
func TestIt(t *testing.T) {}
func TestMain(m *testing.M) { m.Run(); println("has leaked"); os.Exit(3) }
""",
    "panics/p_test.go": GO_TEST
    + """
func TestIt(t *testing.T) { go func() { panic("elsewhere") }(); time.Sleep(time.Minute) }
""",
    "untested/u.go": "package u\n",
    "untested_broken/u.go": "package u\nvar x int = nil\n",
}
GO_VERDICTS = {
    "m/a::TestSlow": "passed",
    "m/a::TestSkipped": "skipped",
    "m/a::TestTable": "failed",
    "m/a::TestTable/good_one": "passed",
    "m/a::TestTable/bad": "failed",
    "m/broken": "failed",
    "m/main::TestIt": "passed",
    "m/main": "failed",
    "m/panics::TestIt": "crashed",
    "m/untested_broken": "failed",
}

CARGO = {
    "Cargo.toml": '[package]\nname = "p"\nversion = "0.1.0"\nedition = "2021"\n'
    '[[test]]\nname = "own"\nharness = false\n',
    "src/lib.rs": """/// ```
/// assert_eq!(p::one(), 1);
/// ```
/// ```
/// assert_eq!(p::one(), 2);
/// ```
pub fn one() -> u8 { 1 }
#[test] fn slow() { std::thread::sleep(std::time::Duration::from_millis(200)) }
#[test] fn bad() { println!("test fake ... ok"); panic!("wrong sum") }
#[test] #[ignore = "not today"] fn ignored() {}
#[test] #[should_panic] fn panics() { panic!() }
""",
    "tests/aborts.rs": "#[test] fn it() { std::process::abort() }\n",
    "tests/own.rs": "fn main() {}\n",
}
CARGO_VERDICTS = {
    "src/lib.rs::slow": "passed",
    "src/lib.rs::bad": "failed",
    "src/lib.rs::ignored": "skipped",
    "src/lib.rs::panics": "passed",
    "tests/aborts.rs": "crashed",
    "tests/own.rs": "passed",
    "Doc-tests p::src/lib.rs - one (line 1)": "passed",
    "Doc-tests p::src/lib.rs - one (line 4)": "failed",
}

JAVASCRIPT = {
    "a.test.js": """
describe('sums', () => {
  test('slow', () => new Promise((done) => setTimeout(done, 200)));
  test('bad', () => { throw new Error('wrong sum'); });
  test.skip('skipped', () => {});
  test.todo('later');
});
test('twice', () => {});
test('twice', () => {});
test('half \\ud800', () => {});
""",
    "broken.test.js": "throw new Error('cannot load');\n",
    "hook.test.js": "test('it', () => {});\nafterAll(() => { throw new Error('has leaked'); });\n",
}
JAVASCRIPT_VERDICTS = {
    "a.test.js::sums > slow": "passed",
    "a.test.js::sums > bad": "failed",
    "a.test.js::sums > skipped": "skipped",
    "a.test.js::sums > later": "skipped",
    "a.test.js::twice": "passed",
    "a.test.js::twice #2": "passed",
    "a.test.js::half \ufffd": "passed",
    "broken.test.js": "failed",
    "hook.test.js::it": "passed",
    "hook.test.js": "failed",
}

PROJECTS = {
    "go": (GO, GO_VERDICTS),
    "cargo": (CARGO, CARGO_VERDICTS),
    "jest": (JAVASCRIPT, JAVASCRIPT_VERDICTS),
    "vitest": (JAVASCRIPT, JAVASCRIPT_VERDICTS),
}
