package wire

import (
	"bytes"
	"strings"
	"testing"
)

func TestBadAcks(t *testing.T) {
	ok := unhex(t, "0000000000000000070000")
	failed := unhex(t, "01000000000000000900016d")
	for _, tc := range []struct {
		name    string
		flags   Flags
		payload []byte
		fault   Fault
	}{
		{"empty", 0x0010, nil, FaultTruncated},
		{"ten_bytes", 0x0010, ok[:10], FaultTruncated},
		{"status_2", 0x0010, append([]byte{2}, ok[1:]...), FaultValue},
		{"message_on_success", 0x0010, append([]byte{0}, failed[1:]...), FaultValue},
		{"message_not_utf8", 0x0010, append(bytes.Clone(failed[:11]), 0xff), FaultUTF8},
		{"message_truncated", 0x0010, failed[:11], FaultTruncated},
		{"code_on_success", 0x0210, append(bytes.Clone(ok), 0, 4, 5), FaultValue},
		{"code_0", 0x0210, append(bytes.Clone(failed), 0, 0, 5), FaultValue},
		{"code_truncated", 0x0210, append(bytes.Clone(failed), 0, 4), FaultTruncated},
		{"detail_truncated", 0x0610, append(bytes.Clone(failed), 0, 4, 5, 0, 0, 1), FaultTruncated},
		{"offset_on_failure", 0x1010, append(bytes.Clone(failed), ok[1:9]...), FaultValue},
		{"owner_truncated", 0x0090, append(bytes.Clone(ok), 0, 1), FaultTruncated},
		{"trailing", 0x0010, append(bytes.Clone(ok), 0), FaultTrailing},
		{"detail_without_code", 0x0410, ok, FaultFlags},
		{"not_an_ack", 0x0000, ok, FaultFlags},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := ParsePublishAck(tc.flags, tc.payload)
			if de := mustDecodeError(t, err); de.Fault != tc.fault || de.Action != EndStream {
				t.Errorf("got %v, action %d, want %v", de.Fault, de.Action, tc.fault)
			}
		})
	}
	a, err := ParsePublishAck(0x0210, append(bytes.Clone(failed), 0x7f, 0xff, 77))
	if err != nil || a.Code != 0x7fff || a.Retry != RetryFatal {
		t.Errorf("unknown code and class: %+v, %v", a, err)
	}
	// Long text is truncated at a character boundary, and invalid UTF-8 is replaced.
	long := PublishAck{Failed: true, Message: "a" + strings.Repeat("語", 30_000)}
	flags, payload := splitFrame(t, AppendPublishAck(nil, &long, 0))
	if got, err := ParsePublishAck(flags, payload); err != nil || got.Message != "a"+strings.Repeat("語", (maxLen16-1)/3) {
		t.Errorf("%d bytes of message, %v", len(got.Message), err)
	}
	bad := PublishAck{Failed: true, Message: "a\xffb"}
	flags, payload = splitFrame(t, AppendPublishAck(nil, &bad, 0))
	if got, err := ParsePublishAck(flags, payload); err != nil || got.Message != "a\uFFFDb" {
		t.Errorf("message %q, %v", got.Message, err)
	}
}

func TestPublishAckRoundTrip(t *testing.T) {
	for seed := range uint64(500) {
		r := newGenerator(seed)
		want := PublishAck{RequestID: r.number(64)}
		if r.IntN(2) == 0 {
			want.Owner = Some(Owner{NodeID: r.text(), Addr: r.text(), Generation: r.number(64)})
		}
		if want.Failed = r.IntN(2) == 0; !want.Failed {
			if r.IntN(2) == 0 {
				want.Offset = Some(r.number(64))
			}
		} else if want.Message = r.text(); r.IntN(2) == 0 {
			want.Code, want.Retry = Code(1+r.IntN(15)), Retry(1+r.IntN(5))
			want.Reason, want.RetryAfterMillis = r.text(), r.number(64)
		}
		checkAck(t, AppendPublishAck(nil, &want, KnownFlags), want)
	}
}

func TestAckOmitsFieldsNotOffered(t *testing.T) {
	failed := PublishAck{
		RequestID: 1, Failed: true, Message: "m", Code: CodeRevoked, Retry: 9, Reason: "r", RetryAfterMillis: 2,
		Owner: Some(Owner{NodeID: "n"}), Offset: Some[uint64](3),
	}
	ok := failed
	ok.Failed = false
	for _, tc := range []struct {
		name    string
		ack     PublishAck
		offered Flags
		flags   Flags
	}{
		{"failed_all", failed, KnownFlags, 0x0690},
		{"failed_none", failed, LegacyFlags, 0x0010},
		{"failed_code", failed, FlagAckCode, 0x0210},
		{"failed_detail_alone", failed, FlagAckDetail, 0x0010},
		{"ok_all", ok, KnownFlags, 0x1090},
		{"ok_none", ok, LegacyFlags, 0x0010},
	} {
		t.Run(tc.name, func(t *testing.T) {
			flags, payload := splitFrame(t, AppendPublishAck(nil, &tc.ack, tc.offered))
			got, err := ParsePublishAck(flags, payload)
			if err != nil || flags != tc.flags {
				t.Fatalf("flags %v, %v", flags, err)
			}
			if flags.Has(FlagAckCode) && (got.Code != CodeForbidden || got.Retry != RetryFatal) {
				t.Errorf("code %v, class %v", got.Code, got.Retry)
			}
		})
	}
}
