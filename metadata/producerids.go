package metadata

import "math/rand/v2"

// A new cluster starts its producer IDs at a random value in this range. A running producer keeps its ID when another
// cluster takes over its address. If that cluster issued the same ID again, it would take the batches of one producer
// for duplicates of the other's, and acknowledge them without storing them.
//
// A cluster from an earlier build counts from 0, and moves into the range with its first mirror. The range leaves as
// many IDs again below the limit that recovery accepts, which is 2^38. A native producer's serial number has 40 bits.
const (
	MinRandomProducerID = 1 << 32
	MaxRandomProducerID = 1 << 37
)

// RandomProducerID returns a value that is at least MinRandomProducerID, and less than MaxRandomProducerID.
func RandomProducerID() int64 {
	return MinRandomProducerID + rand.Int64N(MaxRandomProducerID-MinRandomProducerID)
}
