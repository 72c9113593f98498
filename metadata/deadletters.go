package metadata

// DeadLetterTarget is the dead-letter topic of a queue.
type DeadLetterTarget struct {
	Topic      *Topic
	CopyRecord bool
}

// DeadLetterTargetOf returns a queue's dead-letter topic.
func DeadLetterTargetOf(*Image, *Topic, string) (DeadLetterTarget, error) {
	return DeadLetterTarget{}, nil
}
