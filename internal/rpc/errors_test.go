package rpc

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func transmit(t *testing.T, sent error) error {
	t.Helper()
	received, err := errorCodec.Decode(errorCodec.Encode(sent))
	if err != nil {
		t.Fatal(err)
	}
	return received
}

func TestErrorsKeepKindAndDetails(t *testing.T) {
	for _, kind := range errcode.Kinds()[1:] {
		if got := errcode.Of(transmit(t, errcode.New(kind, "failed"))); got != kind {
			t.Errorf("got %v, want %v", got, kind)
		}
	}
	want := errcode.NotLeaderError{Leader: 2, Epoch: 7}
	err := transmit(t, errcode.Newf(errcode.LeadershipLost, "append: %w", &want))
	if got, ok := errors.AsType[*errcode.NotLeaderError](err); !ok || *got != want || errcode.Of(err) != errcode.LeadershipLost {
		t.Errorf("got %v, want %v", err, want)
	}
}

func TestClientsSeeTheSameMessageOnEveryNode(t *testing.T) {
	full := &fs.PathError{Op: "write", Path: "/secret", Err: syscall.ENOSPC}
	for _, sent := range []error{
		full, errcode.Newf(errcode.Overloaded, "append: %w", full), errors.New("plain"),
		errcode.New(errcode.StorageFailed, "constant"), fmt.Errorf("read: %w", &errcode.RangeError{End: 1}),
	} {
		got := transmit(t, transmit(t, sent))
		if got.Error() != sent.Error() || errcode.ClientMessage(got) != errcode.ClientMessage(sent) {
			t.Errorf("%v became %v, and %q for clients", sent, got, errcode.ClientMessage(got))
		}
	}
}
