package campaign

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
)

// SavedSequence is the next sequence number expected from one producer in one partition.
type SavedSequence struct {
	Producer  string `json:"producer"`
	Partition int32  `json:"partition"`
	Next      int64  `json:"next"`
}

// Snapshot returns the next offset of each partition and the next sequence of each producer.
func (c *Checker) Snapshot() (map[int32]int64, []SavedSequence) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var next []SavedSequence
	for key, st := range c.sequences {
		next = append(next, SavedSequence{key.producer, key.partition, st.next})
	}
	return maps.Clone(c.checkpoint), next
}

// RestoreChecker returns a Checker that resumes from the result of Snapshot.
func RestoreChecker(checkpoint map[int32]int64, next []SavedSequence) *Checker {
	c := NewChecker()
	maps.Copy(c.checkpoint, checkpoint)
	for _, n := range next {
		st := c.sequenceLocked(sequenceKey{n.Producer, n.Partition})
		st.next, st.acked = n.Next, n.Next
	}
	return c
}

// WriteState atomically replaces the JSON state file in dir with v.
func WriteState(dir string, v any) error {
	b, err := json.MarshalIndent(v, "", " ")
	if err != nil {
		return err
	}
	temporary := filepath.Join(dir, "state.json.new")
	if err := os.WriteFile(temporary, b, 0o644); err != nil {
		return err
	}
	return os.Rename(temporary, filepath.Join(dir, "state.json"))
}

// ReadState decodes the state file in dir into v and reports whether the file exists.
func ReadState(dir string, v any) (found bool, err error) {
	b, err := os.ReadFile(filepath.Join(dir, "state.json"))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return false, fmt.Errorf("%s: %w", dir, err)
	}
	return true, nil
}
