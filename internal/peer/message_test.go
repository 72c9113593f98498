package peer

import (
	"bytes"
	"testing"
)

func FuzzDecode(f *testing.F) {
	var greeting, request bytes.Buffer
	_ = writeHello(&greeting, hello{Protocol: protocol, Node: "a"})
	_ = message{id: 1, body: []byte("body")}.write(&request)
	f.Add(greeting.Bytes())
	f.Add(request.Bytes())
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = readHello(bytes.NewReader(data))
		m, err := readMessage(bytes.NewReader(data), 1<<10, func(int64) error { return nil })
		if err != nil {
			return
		}
		var encoded bytes.Buffer
		if err := m.write(&encoded); err != nil || !bytes.HasPrefix(data, encoded.Bytes()) {
			t.Errorf("%+v does not round-trip", m)
		}
	})
}
