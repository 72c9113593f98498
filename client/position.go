package client

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
)

// Position is the progress of a subscription or a cache watch, as opaque ASCII text. Store it after processing the
// events that it covers, and pass it to a later subscription or watch to continue. The empty Position means that none
// has been stored yet. Its length is up to 500 bytes for each shard, plus its topic's or cache's name.
type Position string

// ErrInvalidPosition means that a Position is damaged, or belongs to another topic, cache or key.
var ErrInvalidPosition = errors.New("felix: invalid position")

// positionPrefix names the format: the base64 of the JSON of a savedPosition and its big-endian CRC-32.
const positionPrefix = "felix1."

// savedPosition is the content of a Position.
type savedPosition struct {
	// Scope describes what was read, such as `topic "default/orders"`.
	Scope  string                   `json:"scope"`
	Shards map[uint32]shardPosition `json:"shards"`
}

// shardPosition is the progress on one shard.
type shardPosition struct {
	// Next is the offset to resume from. It is NoOffset if a watch needs the current values first.
	Next    int64  `json:"next"`
	History string `json:"history,omitempty"`
	// Passed counts the offsets directly before Next that are known to hold no event.
	Passed int64 `json:"passed,omitempty"`
	// ID distinguishes topics or caches that were created under the same name. It is empty if the server sent none.
	ID string `json:"id,omitempty"`
}

func (p savedPosition) encode() Position {
	text, _ := json.Marshal(p) // these types cannot fail
	text = binary.BigEndian.AppendUint32(text, crc32.ChecksumIEEE(text))
	return Position(positionPrefix + base64.RawURLEncoding.EncodeToString(text))
}

// decode returns the shards of p, which must have the given scope, or nil if p is empty.
func (p Position) decode(scope string) (map[uint32]shardPosition, error) {
	if p == "" {
		return nil, nil
	}
	damaged := fmt.Errorf("%w: it is damaged, or from a later release", ErrInvalidPosition)
	// An editor or a shell adds a line break to a file.
	encoded, known := strings.CutPrefix(strings.TrimSpace(string(p)), positionPrefix)
	text, err := base64.RawURLEncoding.Strict().DecodeString(encoded)
	if !known || err != nil || len(text) < crc32.Size {
		return nil, damaged
	}
	text, sum := text[:len(text)-crc32.Size], binary.BigEndian.Uint32(text[len(text)-crc32.Size:])
	var saved savedPosition
	if sum != crc32.ChecksumIEEE(text) || json.Unmarshal(text, &saved) != nil || len(saved.Shards) == 0 {
		return nil, damaged
	}
	if saved.Scope != scope {
		return nil, fmt.Errorf("%w: it belongs to %.300s, not to %s", ErrInvalidPosition, saved.Scope, scope)
	}
	for _, shard := range saved.Shards {
		if shard.Next < NoOffset || shard.Passed < 0 || shard.Passed > max(shard.Next, 0) {
			return nil, damaged
		}
	}
	return saved.Shards, nil
}
