package tier

import (
	"encoding/binary"

	"github.com/felixlog/felix/metadata"
)

var claimMagic = [6]byte{'F', 'L', 'X', 'O', 'W', 'N'}

// storedClaim is the content of the object that identifies the store. See FORMAT.md.
type storedClaim struct {
	Magic    [6]byte
	Version  uint16
	Takeover uint32
	Count    uint64
	Token    uint64
	AtMs     int64
	Released bool
}

// encodeClaim returns no bytes for the zero claim, which is that of a new store.
func encodeClaim(c metadata.Claim) []byte {
	if c == (metadata.Claim{}) {
		return nil
	}
	return appendChecksum(appendValues(nil, storedClaim{
		Magic: claimMagic, Version: formatVersion,
		Takeover: c.Takeover, Count: c.Count, Token: c.Token, AtMs: c.AtMs, Released: c.Released,
	}))
}

// parseClaim is the inverse of encodeClaim.
func parseClaim(b []byte) (metadata.Claim, error) {
	if len(b) == 0 {
		return metadata.Claim{}, nil
	}
	var s storedClaim
	_, err := binary.Decode(b, binary.BigEndian, &s)
	c := metadata.Claim{Takeover: s.Takeover, Count: s.Count, Token: s.Token, AtMs: s.AtMs, Released: s.Released}
	// Encoding the claim again checks the magic number, the version, the length and the checksum.
	if err != nil || string(encodeClaim(c)) != string(b) {
		return metadata.Claim{}, errCorrupt
	}
	return c, nil
}
