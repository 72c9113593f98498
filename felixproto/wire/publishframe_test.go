package wire

import (
	"bytes"
	"errors"
	"testing"
)

func TestBadPublishes(t *testing.T) {
	publish := BinaryPublish{
		RequestID: 7, Ack: AckPerBatch, Key: []byte("k"), TenantID: []byte("t1"), Namespace: []byte("ns"),
		Stream:   []byte("s"),
		Payloads: MakePayloads([]byte("a"), []byte("bc")),
	}
	frame, err := AppendBinaryPublish(nil, &publish)
	if err != nil {
		t.Fatal(err)
	}
	good := frame[HeaderSize:]
	plain := good[correlationSize+3:] // no correlation, no key
	at := func(b []byte, i int, with ...byte) []byte {
		out := bytes.Clone(b)
		copy(out[i:], with)
		return out
	}
	const names = 2 + 2 + 2 + 2 + 2 + 1 // tenant, namespace and stream with their lengths
	for _, tc := range []struct {
		name    string
		flags   Flags
		payload []byte
		fault   Fault
		action  Action
	}{
		{"empty", 0x0001, nil, FaultTruncated, EndStream},
		{"empty_acked", 0x0009, nil, FaultTruncated, EndStream},
		{"correlation_truncated", 0x0009, good[:8], FaultTruncated, EndStream},
		{"nothing_but_correlation", 0x0049, good[:9], FaultTruncated, Continue},
		{"ack_mode_0", 0x0049, at(good, 8, 0), FaultValue, Continue},
		{"ack_mode_3", 0x0049, at(good, 8, 3), FaultValue, Continue},
		{"idempotent_per_message", 0x0149, at(good, 8, 1), FaultValue, Continue},
		{"producer_truncated", 0x0109, good[:20], FaultTruncated, Continue},
		{"key_truncated", 0x0049, good[:11], FaultTruncated, Continue},
		{"tenant_exceeds_input", 0x0001, at(plain, 0, 255, 255), FaultTruncated, EndStream},
		{"tenant_not_utf8", 0x0001, at(plain, 2, 0xff), FaultUTF8, EndStream},
		{"namespace_not_utf8", 0x0001, at(plain, 6, 0xc3), FaultUTF8, EndStream},
		{"stream_not_utf8", 0x0049, at(good, len(good)-16, 0x80), FaultUTF8, Continue},
		{"no_count", 0x0001, plain[:names+2], FaultTruncated, EndStream},
		{"count_exceeds_input", 0x0001, at(plain, names, 0, 0, 0, 3), FaultTruncated, EndStream},
		{"largest_count", 0x0001, at(plain, names, 255, 255, 255, 255), FaultTruncated, EndStream},
		{"count_too_small", 0x0001, at(plain, names, 0, 0, 0, 1), FaultTrailing, EndStream},
		{"count_0_with_payloads", 0x0049, at(good, len(good)-15, 0, 0, 0, 0), FaultTrailing, Continue},
		{"largest_length", 0x0001, at(plain, names+4, 255, 255, 255, 255), FaultTruncated, EndStream},
		{"last_length_too_large", 0x0001, at(plain, len(plain)-6, 0, 0, 0, 3), FaultTruncated, EndStream},
		{"trailing_byte", 0x0001, append(bytes.Clone(plain), 0), FaultTrailing, EndStream},
		{"trailing_byte_acked", 0x0049, append(bytes.Clone(good), 0), FaultTrailing, Continue},
		{"idempotent_unacked", 0x0101, plain, FaultFlags, EndStream},
		{"key_with_whole_records", 0x8041, plain, FaultFlags, EndStream},
		{"not_a_publish", 0x0004, plain, FaultFlags, EndStream},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := ParseBinaryPublish(tc.flags, tc.payload)
			de := mustDecodeError(t, err)
			if de.Fault != tc.fault || de.Action != tc.action {
				t.Errorf("got %v, action %d, want %v, %d", de.Fault, de.Action, tc.fault, tc.action)
			}
			wantID := Opt[uint64]{}
			if tc.action == Continue {
				wantID = Some[uint64](7)
			}
			if de.RequestID != wantID {
				t.Errorf("request id %+v, want %+v", de.RequestID, wantID)
			}
		})
	}
	for n := range len(good) {
		if _, err := ParseBinaryPublish(0x0049, good[:n]); err == nil {
			t.Errorf("a payload truncated to %d of %d bytes was accepted", n, len(good))
		}
	}
	long := make([]byte, maxLen16+1)
	for name, p := range map[string]BinaryPublish{
		"key": {Key: long}, "tenant": {TenantID: long}, "namespace": {Namespace: long}, "stream": {Stream: long},
	} {
		if out, err := AppendBinaryPublish([]byte("x"), &p); !errors.Is(err, ErrTooLong) || string(out) != "x" {
			t.Errorf("%s of 64 KiB: %d bytes, %v", name, len(out), err)
		}
	}
}

func TestBinaryPublishRoundTrip(t *testing.T) {
	for seed := range uint64(500) {
		r := newGenerator(seed)
		want := BinaryPublish{
			TenantID: []byte(r.text()), Namespace: []byte(r.text()), Stream: []byte(r.text()), Payloads: r.payloads(),
		}
		if r.IntN(2) == 0 {
			want.Key = r.data()
		}
		switch r.IntN(3) {
		case 0:
			want.RequestID, want.Ack = r.number(64), AckMode(1+r.IntN(2))
		case 1:
			want.RequestID, want.Ack, want.Idempotent = r.number(64), AckPerBatch, true
			want.ProducerID, want.Sequence = r.number(64), r.number(64)
		}
		frame, err := AppendBinaryPublish(nil, &want)
		if err != nil {
			t.Fatal(err)
		}
		checkPublish(t, frame, want)
	}
}
