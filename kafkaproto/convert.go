package kafkaproto

import (
	"unsafe"

	"github.com/felixlog/felix/internal/ids"
)

// unsafeString returns b as a string without copying. b must not change while the string is in use.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// nullable converts s to a nullable wire string, mapping "" to null.
func nullable(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// orEmpty converts a nullable wire string to a string, mapping null to "".
func orEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

func toBrokerIDs(in []int32) []ids.BrokerID {
	out := make([]ids.BrokerID, len(in))
	for i, b := range in {
		out[i] = ids.BrokerID(b)
	}
	return out
}

// wireBrokers converts broker IDs to their wire type.
func wireBrokers(in []ids.BrokerID) []int32 {
	out := make([]int32, len(in))
	for i, b := range in {
		out[i] = int32(b)
	}
	return out
}
