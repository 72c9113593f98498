package tier

import (
	"encoding/binary"

	"github.com/felixlog/felix/metadata"
)

var claimMagic = [6]byte{'F', 'L', 'X', 'O', 'W', 'N'}

// storedClaim is the content of the object that identifies the store. See FORMAT.md.
type storedClaim struct {
	Magic   [6]byte
	Version uint16
	metadata.Claim
}

// encodeClaim returns no bytes for the zero claim, which is that of a new store.
func encodeClaim(c metadata.Claim) []byte {
	if c == (metadata.Claim{}) {
		return nil
	}
	return appendChecksum(appendValues(nil, storedClaim{claimMagic, formatVersion, c}))
}

// parseClaim is the inverse of encodeClaim.
func parseClaim(b []byte) (metadata.Claim, error) {
	if len(b) == 0 {
		return metadata.Claim{}, nil
	}
	var stored storedClaim
	// Encoding the claim again checks the magic number, the version, the length and the checksum.
	if _, err := binary.Decode(b, binary.BigEndian, &stored); err != nil || string(encodeClaim(stored.Claim)) != string(b) {
		return metadata.Claim{}, errCorrupt
	}
	return stored.Claim, nil
}
