package felixproto

import (
	"encoding/binary"
	"encoding/json"
	"time"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// A forwarded request or response is a list of parts, each preceded by its 32-bit big-endian length. The first part is
// a JSON header. The others, called bodies, are record batches or one cache value.

// maxForwardBodies limits the publishes in one forwarded request.
const maxForwardBodies = 256

var errMalformedForward = errcode.New(errcode.InvalidRequest, "felixproto: malformed forwarded message")

// forwardRequest is the header of a request to a shard's leader.
type forwardRequest struct {
	Topic     ids.TopicID     `json:"topic"`
	Partition int32           `json:"partition"`
	Epoch     ids.LeaderEpoch `json:"epoch"`
	// Tenant and Token are the client's credential.
	Tenant string `json:"tenant"`
	Token  string `json:"token"`
	// PayloadBytes holds the size of each publish for quotas. It is empty if Cache is set.
	PayloadBytes []int               `json:"payload_bytes,omitempty"`
	Cache        *forwardedCacheCall `json:"cache,omitempty"`
}

// forwardedCacheCall is a cache.Request without its value.
type forwardedCacheCall struct {
	Namespace string        `json:"namespace"`
	Name      string        `json:"name"`
	Op        cache.Op      `json:"op"`
	Key       string        `json:"key"`
	TTL       time.Duration `json:"ttl_ns,omitempty"`
	Version   uint64        `json:"version,omitempty"`
	Delta     int64         `json:"delta,omitempty"`
	MaxBytes  int           `json:"max_bytes"`
}

// forwardResult is the outcome of one publish or cache call. The header of a response is a list of them.
type forwardResult struct {
	Err    []byte     `json:"error,omitempty"` // from peer.EncodeError
	Offset ids.Offset `json:"offset,omitempty"`

	Applied   bool   `json:"applied,omitempty"`
	Exists    bool   `json:"exists,omitempty"`
	Version   uint64 `json:"version,omitempty"`
	Counter   int64  `json:"counter,omitempty"`
	NeedBytes int    `json:"need_bytes,omitempty"`
}

func encodeForward(header any, bodies ...[]byte) ([]byte, error) {
	text, err := json.Marshal(header)
	parts, size := append([][]byte{text}, bodies...), 0
	for _, part := range parts {
		size += 4 + len(part)
	}
	b := make([]byte, 0, size)
	for _, part := range parts {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(part))), part...)
	}
	return b, err
}

// decodeForward fills header and returns the bodies, which alias b.
func decodeForward(b []byte, header any) ([][]byte, error) {
	var parts [][]byte
	for len(b) >= 4 && len(parts) <= maxForwardBodies && int64(binary.BigEndian.Uint32(b)) <= int64(len(b)-4) {
		end := 4 + int(binary.BigEndian.Uint32(b))
		parts, b = append(parts, b[4:end]), b[end:]
	}
	if len(b) > 0 || len(parts) == 0 || json.Unmarshal(parts[0], header) != nil {
		return nil, errMalformedForward
	}
	return parts[1:], nil
}
