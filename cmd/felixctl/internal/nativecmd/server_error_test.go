package nativecmd

import (
	"testing"

	"github.com/felixlog/felix/client"
)

func TestDenialNamesItsSubjectAndCodeOnce(t *testing.T) {
	const requirement = "requires permission stream.publish on stream:default/default/orders"
	for message, want := range map[string]string{
		requirement:                  requirement + ": hint (forbidden)",
		"forbidden: " + requirement:  requirement + ": hint (forbidden)",
		"forbidden: tenant mismatch": "publish to orders: tenant mismatch: hint (forbidden)",
	} {
		denial := &client.Error{Code: client.CodeForbidden, Message: message}
		if got := new(Conn).serverError("publish to orders", denial, "hint").Error(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
