package contexts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseContexts(t *testing.T) {
	const text = "# mine\ncurrent = \"dev\" # the usual one\n\n[context.dev]\nkafka_brokers = " +
		"\"127.0.0.1:9092\"\ntoken_file = 'C:\\a b'\n\n" +
		"[ context.\"prod eu\" ]\ntenant = \"a\\\"b\"\nca_file = \"\"\n"
	contexts, current, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]Settings{
		"dev":     {"kafka_brokers": "127.0.0.1:9092", "token_file": `C:\a b`},
		"prod eu": {"tenant": `a"b`, "ca_file": ""},
	}
	if diff := cmp.Diff(want, contexts); diff != "" || current != "dev" {
		t.Errorf("current %q, %s", current, diff)
	}
}

func TestParseContextsRejectsInvalidInput(t *testing.T) {
	tests := []struct{ name, in, want string }{
		{"unknown_key", "[context.a]\nbroker = \"x\"", "line 2: unknown key broker"},
		{"unknown_top_key", "default = \"x\"", "line 1: unknown key default"},
		{"current_twice", "current = \"a\"\ncurrent = \"b\"", "line 2"},
		{"key_twice", "[context.a]\ntenant = \"x\"\ntenant = \"y\"", "line 3: toml: key tenant is already defined"},
		{"context_twice", "[context.a]\n[context.a]", "line 2"},
		{"other_table", "[contexts]", "expected [context.NAME]"},
		{"open_table", "[context.a", "line 1: toml: expected ']'"},
		{"no_name", "[context.]", "line 1: toml: invalid character at start of key"},
		{"unquoted_value", "current = dev", "line 1: toml: unexpected character"},
		{"unterminated_string", "current = \"dev", "line 1: toml: unterminated basic string"},
		{"trailing_garbage", "current = 'dev' x", "line 1: toml: expected newline"},
		{"not_a_string", "[context.a]\ntenant = 1", "line 2"},
		{"array_of_tables", "[[context.a]]", "line 1"},
		{"inline_table", "context.a = {tenant = 'x'}", "line 1: unknown key context.a"},
		{"no_value", "current =", "line 1: toml: expected value"},
		{"no_setting", "current", "line 1: toml: expected '='"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if _, _, err := Parse(tt.in); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want an error with %q", err, tt.want)
			}
		})
	}
}

func FuzzContexts(f *testing.F) {
	f.Add("current = \"dev\"\n[context.dev]\nkafka_brokers = \"127.0.0.1:9092\" # x\n")
	f.Add("[context.\"a\"]\ntoken = 'x'\n")
	f.Fuzz(func(t *testing.T, in string) {
		contexts, _, err := Parse(in)
		if err != nil && contexts != nil {
			t.Error("got both contexts and an error")
		}
		for _, c := range contexts {
			for key := range c {
				if !strings.Contains(strings.Join(Keys, " "), key) {
					t.Errorf("unknown key %q was accepted", key)
				}
			}
		}
	})
}

func TestParseContextsUnquotesKeys(t *testing.T) {
	for name, text := range map[string]string{
		"quoted_key":          "[context.a]\n\"tenant\" = \"x\"",
		"single_quoted_table": "[context.'a']\ntenant = \"x\"",
	} {
		t.Run(name, func(t *testing.T) {
			got, _, err := Parse(text)
			if diff := cmp.Diff(map[string]Settings{"a": {"tenant": "x"}}, got); err != nil || diff != "" {
				t.Errorf("got error %v, diff (-want +got):\n%s", err, diff)
			}
		})
	}
}

func TestDefaultFileOnWindowsDoesNotDependOnHome(t *testing.T) {
	for _, c := range []struct{ goos, home, want string }{
		{"windows", "", "appdata"}, {"windows", "home", "appdata"}, {"linux", "home", "home/.config"},
	} {
		got := defaultFileOn(c.goos, map[string]string{"HOME": c.home, "APPDATA": "appdata"})
		if got != filepath.Join(c.want, "felixctl", "config.toml") {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestContextFileMayStartWithByteOrderMark(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config.toml")
	if err := os.WriteFile(path, []byte("\ufeffcurrent = 'a'\r\n[context.a]\r\nuser = 'b'\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if c, err := ReadCurrent(path); err != nil || c["user"] != "b" {
		t.Errorf("got %v, %v", c, err)
	}
}
