package client_test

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
