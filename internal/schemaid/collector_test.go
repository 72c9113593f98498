package schemaid

import (
	"encoding/binary"
	"errors"
	"slices"
	"testing"
)

func withID(n int) []byte { return binary.BigEndian.AppendUint32([]byte{0}, uint32(n)) }

func headersOf(pairs ...string) *Headers {
	var h Headers
	for pair := range slices.Chunk(pairs, 2) {
		h.Add([]byte(pair[0]), []byte(pair[1]))
	}
	return &h
}

func TestCollectorKeepsTheFirstUseOfEachID(t *testing.T) {
	var c Collector
	c.Reset(true, true)
	c.Add(0, nil, nil, headersOf(KeyHeader, "ignored", ValueHeader, "ignored"))
	c.Add(1, withID(1), withID(1), nil)
	c.Add(2, withID(1), withID(2), nil)
	c.Add(3, withID(3), withID(1), headersOf("other", "x"))
	c.Add(4, withID(3), withID(1), headersOf(ValueHeader, "overridden", ValueHeader, string(withID(4))))
	c.Add(5, []byte{}, withID(4), headersOf(KeyHeader, testGUID))
	want := []Use{
		{ID{Number: 1}, Key, 1},
		{ID{Number: 1}, Value, 1},
		{ID{Number: 2}, Value, 2},
		{ID{Number: 3}, Key, 3},
		{ID{Number: 4}, Value, 4},
		{ID{GUID: [16]byte([]byte(testGUID[1:]))}, Key, 5},
	}
	if !slices.Equal(c.Uses, want) || c.Fault.Err != nil {
		t.Errorf("got %v, %v", c.Uses, c.Fault)
	}
}

func TestCollectorReportsTheFirstFault(t *testing.T) {
	tea := []byte("tea")
	for name, c := range map[string]struct {
		keys, values bool
		key, value   []byte
		headers      *Headers
		want         Fault
	}{
		"key":              {keys: true, values: true, key: tea, value: tea, want: Fault{ErrMissing, Key, 0}},
		"unchecked key":    {values: true, key: tea, value: withID(1)},
		"unchecked value":  {keys: true, key: withID(1), value: tea},
		"empty value":      {values: true, value: []byte{}, want: Fault{ErrMissing, Value, 0}},
		"truncated prefix": {values: true, value: withID(1)[:4], want: Fault{ErrTruncated, Value, 0}},
		"malformed header": {
			values: true, value: withID(1), headers: headersOf(ValueHeader, ""), want: Fault{ErrMalformedHeader, Value, 0},
		},
		"header of the other part": {
			values: true, value: tea, headers: headersOf(KeyHeader, testGUID), want: Fault{ErrMissing, Value, 0},
		},
	} {
		var collector Collector
		collector.Reset(c.keys, c.values)
		for record := range 2 {
			collector.Add(record, c.key, c.value, c.headers)
		}
		if collector.Fault != c.want {
			t.Errorf("%s: got %v, want %v", name, collector.Fault, c.want)
		}
	}
}

func TestOnlyThePreviousIDOfAPartRepeats(t *testing.T) {
	var c Collector
	c.Reset(true, true)
	if c.Repeats(Value, []byte("tea")) || c.Repeats(Value, withID(1)) {
		t.Error("the first value repeats")
	}
	c.Add(0, withID(1), withID(2), nil)
	if !c.Repeats(Key, withID(1)) || !c.Repeats(Value, withID(2)) || c.Repeats(Value, withID(1)) {
		t.Errorf("wrong result with %+v", c)
	}
	c.Reset(true, false)
	if c.Repeats(Key, withID(1)) || !c.Repeats(Value, []byte("tea")) {
		t.Error("wrong result after Reset")
	}
}

func TestCollectorLimitsDifferentIDs(t *testing.T) {
	var c Collector
	for range 2 { // Reset must forget everything
		c.Reset(false, true)
		for record := range 2 * MaxUses {
			c.Add(record, nil, withID(1+record%MaxUses), nil)
		}
		if len(c.Uses) != MaxUses || c.Fault.Err != nil {
			t.Fatalf("got %d uses and %v", len(c.Uses), c.Fault)
		}
		c.Add(2*MaxUses, nil, withID(MaxUses+1), nil)
		if len(c.Uses) != MaxUses || !errors.Is(c.Fault.Err, ErrTooMany) {
			t.Fatalf("got %d uses and %v", len(c.Uses), c.Fault)
		}
	}
}

func TestReusedCollectorDoesNotAllocate(t *testing.T) {
	var c Collector
	first, second, headers := withID(1), withID(2), headersOf(ValueHeader, testGUID)
	allocations := testing.AllocsPerRun(10, func() {
		c.Reset(true, true)
		c.Add(0, first, second, nil)
		c.Add(1, second, first, headers)
	})
	if allocations != 0 {
		t.Errorf("got %v allocations", allocations)
	}
}

func TestNullHeaderLeavesTheIDToThePrefix(t *testing.T) {
	for want, header := range map[error][]byte{nil: nil, ErrMalformedHeader: {}} {
		var headers Headers
		headers.Add([]byte(ValueHeader), withID(2))
		headers.Add([]byte(ValueHeader), header)
		var c Collector
		c.Reset(false, true)
		c.Add(0, nil, withID(1), &headers)
		if !errors.Is(c.Fault.Err, want) || want == nil && c.Uses[0].ID.Number != 1 {
			t.Errorf("%#v: got %+v", header, c)
		}
	}
}
