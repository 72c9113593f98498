package wire

import (
	"encoding/binary"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPayloads(t *testing.T) {
	empty := MakePayloads()
	if empty.Count() != 0 || empty.Bytes() != 0 {
		t.Errorf("empty list: %+v", empty)
	}
	p := MakePayloads([]byte("a"), nil, []byte("bcd"))
	if p.Count() != 3 || p.Bytes() != 4 || len(p.Encoded()) != 16 {
		t.Errorf("count %d, bytes %d, encoded %x", p.Count(), p.Bytes(), p.Encoded())
	}
	for _, tc := range []struct {
		name       string
		maxBytes   int
		head, rest int
	}{
		{"nothing_fits", 0, 1, 2},
		{"one", 5, 1, 2},
		{"one_and_a_bit", 8, 1, 2},
		{"two", 9, 2, 1},
		{"almost_all", 15, 2, 1},
		{"all", 16, 3, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			head, rest := p.Cut(tc.maxBytes)
			if head.Count() != tc.head || rest.Count() != tc.rest {
				t.Fatalf("%d and %d payloads, want %d and %d", head.Count(), rest.Count(), tc.head, tc.rest)
			}
			var all []string
			for _, part := range []Payloads{head, rest} {
				whole, err := NewPayloads(part.Count(), part.Encoded())
				if err != nil {
					t.Fatal(err)
				}
				for b := range whole.All() {
					all = append(all, string(b))
				}
			}
			if diff := cmp.Diff(all, []string{"a", "", "bcd"}); diff != "" {
				t.Error(diff)
			}
		})
	}
	if head, rest := empty.Cut(10); head.Count() != 0 || rest.Count() != 0 {
		t.Error("Cut of an empty list returned payloads")
	}
	for range p.All() {
		break // the iterator must support an early exit
	}
}

func TestBadPayloads(t *testing.T) {
	over := binary.BigEndian.AppendUint32(nil, MaxPayloads+1)
	over = append(over, make([]byte, payloadPrefix*(MaxPayloads+1))...)
	if _, fault := parsePayloads(over); fault != FaultTooMany {
		t.Errorf("one payload too many: %v", fault)
	}
	full := append(binary.BigEndian.AppendUint32(nil, MaxPayloads), over[8:]...)
	if _, fault := parsePayloads(full); fault != FaultNone {
		t.Errorf("exactly MaxPayloads: %v", fault)
	}
	for count, want := range map[int]Fault{
		-1: FaultTruncated, 0: FaultTrailing, 2: FaultTruncated, MaxPayloads + 1: FaultTooMany,
	} {
		if _, err := NewPayloads(count, []byte{0, 0, 0, 1, 'a'}); mustDecodeError(t, err).Fault != want {
			t.Errorf("count %d: %v", count, err)
		}
	}
}
