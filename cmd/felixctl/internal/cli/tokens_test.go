package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSecretFileKeepsTheSpacesOfAChosenPassword(t *testing.T) {
	file, generated := filepath.Join(t.TempDir(), "secret"), "felix_"+strings.Repeat("A", 26)
	for text, want := range map[string]string{
		" a b \n": " a b ", "a\t\r\n": "a\t", "a ": "a ", "\n": "", " " + generated + " \n": generated,
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := (&App{Settings: Settings{secretFile: file}}).loadSecret()
		if got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}
