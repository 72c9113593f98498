package nativeconn

import (
	"strings"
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

func TestStorageErrorDoesNotAdviseARetry(t *testing.T) {
	err := &client.Error{Code: client.CodeStorage, Class: client.ClassRetry, Message: "the object needs a newer release"}
	got := new(Conn).serverError("read orders", err, "").Error()
	if strings.Contains(got, "try again") || !strings.Contains(got, "newer release: see felixctl cluster status") {
		t.Errorf("got %q", got)
	}
}
