package textfile

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyAByteOrderMarkChangesText(t *testing.T) {
	for text, want := range map[string]string{
		"": "", "a": "a", "\ufeff": "", "\ufeffa\r\n": "a\r\n", "a\n\ufeffb": "a\n\ufeffb",
		"\xff\xfea\x00\xe9\x00": "aé", "\xfe\xff\x00a\xd8\x3d\xde\x00": "a😀", "\xff\xfe": "",
		"caf\xe9": "caf\xe9", "\xff\x00\xe9": "\xff\x00\xe9", "\xff": "\xff", "\ufeff\xe9": "\xe9",
		"\ufeff-----BEGIN A\n\ufeff-----BEGIN B\n": "-----BEGIN A\n-----BEGIN B\n",
	} {
		if got, err := ReadAll(strings.NewReader(text), 100); err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestInvalidUTF16IsRejectedWithTheFileName(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	for _, text := range []string{"\xff\xfea\x00b", "\xfe\xff\xd8\x3d\x00a", "\xff\xfe\x00\x00a\x00\x00\x00"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(path); !errors.Is(err, ErrInvalidUTF16) || !strings.Contains(err.Error(), path) {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

func TestLongTextIsRejectedInsteadOfTruncated(t *testing.T) {
	if got, err := ReadAll(strings.NewReader("\ufeff123456"), 5); err == nil {
		t.Errorf("got %q", got)
	}
}

func TestToUTF8NamesTheFirstLineInAnotherEncoding(t *testing.T) {
	for text, want := range map[string]string{
		"": "", "a\nö": "a\nö", "\ufeffö": "ö", "\xff\xfe\xf6\x00": "ö",
		"a\n\xf6\n\xf6": "line 2 of the text is not UTF-8: save or send it as UTF-8",
		"{\x00}\x00":    "line 1 of the text is not UTF-8: save or send it as UTF-8",
	} {
		got, err := ToUTF8([]byte(text))
		if err != nil {
			got = []byte(err.Error())
		}
		if string(got) != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
