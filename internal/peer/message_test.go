package peer

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestErrorsKeepKindAndDetails(t *testing.T) {
	for _, kind := range errcode.Kinds()[1:] {
		if got := errcode.Of(DecodeError(EncodeError(errcode.New(kind, "failed")))); got != kind {
			t.Errorf("got %v, want %v", got, kind)
		}
	}
	want := errcode.NotLeaderError{Leader: 2, Epoch: 7}
	err := DecodeError(EncodeError(fmt.Errorf("append: %w", &want)))
	if got, ok := errors.AsType[*errcode.NotLeaderError](err); !ok || *got != want {
		t.Errorf("got %v, want %v", err, want)
	}
}

func FuzzDecode(f *testing.F) {
	var greeting, failure bytes.Buffer
	_ = writeHello(&greeting, hello{Protocol: protocol, Node: "a"})
	_ = message{id: 1, failed: true, body: EncodeError(&errcode.RangeError{})}.write(&failure)
	f.Add(greeting.Bytes())
	f.Add(failure.Bytes())
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = readHello(bytes.NewReader(data))
		m, err := readMessage(bytes.NewReader(data), 1<<10)
		if err != nil {
			return
		}
		var encoded bytes.Buffer
		if err := m.write(&encoded); err != nil || !bytes.HasPrefix(data, encoded.Bytes()) {
			t.Errorf("%+v does not round-trip", m)
		}
		if errcode.Of(DecodeError(m.body)) == errcode.OK {
			t.Error("an error was decoded as success")
		}
	})
}
