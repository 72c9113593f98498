package cli

import (
	"fmt"
	"os"
	"testing"
)

func TestSecretFromAPipeServesEveryCopyOfTheSettings(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if _, err := w.WriteString("secret\n"); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	settings := Settings{secretFile: fmt.Sprint("/dev/fd/", r.Fd()), piped: new(pipedSecret)}
	for range 2 {
		if got, err := (&App{Settings: settings}).loadSecret(); got != "secret" {
			t.Errorf("got %q, %v", got, err)
		}
	}
}
