package apitypes

// QueueGroup is the state of a queue group on one shard.
type QueueGroup struct {
	Shard int    `json:"shard"`
	Group string `json:"group"`
	// Position is the offset below which all records are finished or redriven.
	Position int64 `json:"position"`
	// End is the shard's high watermark.
	End         int64 `json:"end"`
	InFlight    int   `json:"in_flight"`
	ToRetry     int   `json:"to_retry"`
	DeadLetters int   `json:"dead_letters"`
}

// DeadLetter identifies a record that a queue group has stopped delivering.
type DeadLetter struct {
	Shard  int   `json:"shard"`
	Offset int64 `json:"offset"`
}
