package integration

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/client"
)

func TestRetryable(t *testing.T) {
	connErr := &client.ConnectionError{Addr: "a", Err: errors.New("gone")}
	for _, c := range []struct {
		err  error
		want bool
	}{
		{&client.Error{Class: client.ClassRetry}, true},
		{&client.Error{Class: client.ClassRetryAfter}, true},
		{&client.Error{Class: client.ClassRedirect}, true},
		{&client.Error{Class: client.ClassOutcomeUnknown}, false},
		{&client.Error{Class: client.ClassFatal}, false},
		{&client.Error{}, false},
		{connErr, true},
		{errors.Join(client.ErrOutcomeUnknown, connErr), false},
		{errors.Join(client.ErrOutcomeUnknown, &client.Error{Class: client.ClassRetryAfter}), false},
		{client.ErrClosed, false},
	} {
		if got := client.Retryable(c.err); got != c.want {
			t.Errorf("%v: %v", c.err, got)
		}
	}
}

func TestErrorDoesNotRepeatItsCode(t *testing.T) {
	for want, err := range map[string]*client.Error{
		"felix: forbidden":                  {Code: client.CodeForbidden, Message: "forbidden"},
		"felix: forbidden: tenant mismatch": {Code: client.CodeForbidden, Message: "forbidden: tenant mismatch"},
		"felix: not_found":                  {Code: client.CodeNotFound, Message: "not found"},
		"felix: draining":                   {Code: client.CodeDraining},
		"felix: overloaded (full): wait":    {Code: client.CodeOverloaded, Reason: "full", Message: "overloaded: full: wait"},
		"felix: storage: storage is full":   {Code: client.CodeStorage, Message: "storage is full"},
		"felix: no code":                    {Message: "no code"},
	} {
		if got := err.Error(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
