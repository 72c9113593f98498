package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"go.uber.org/zap"

	"github.com/felixlog/felix/server/internal/datadir"
)

// Addresses holds the bound host:port of each listener, or "" if it is disabled. Its JSON form is the ready file.
type Addresses struct {
	Kafka     string `json:"kafka,omitempty"`
	Native    string `json:"native,omitempty"` // UDP
	API       string `json:"api,omitempty"`
	Bootstrap string `json:"bootstrap,omitempty"`
	Metrics   string `json:"metrics,omitempty"`

	SchemaRegistry string `json:"schema_registry,omitempty"`
	HTTP           string `json:"http,omitempty"` // the HTTP API for records, queues and caches

	// KafkaListeners holds the named Kafka listeners as "NAME://host:port,...". Without kafka.listen, Kafka is the
	// first of them.
	KafkaListeners string `json:"kafka_listeners,omitempty"`
}

// writeReady atomically writes the ready file, readable by all users.
func writeReady(path string, a Addresses) error {
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	if err := datadir.WriteFileNoSync(path, append(text, '\n'), 0o644); err != nil {
		return fmt.Errorf("ready file: %w", err)
	}
	return nil
}

// removeReadyFile deletes the ready file, which must exist only while the node is serving.
func (ls *listeners) removeReadyFile(logger *zap.Logger) {
	if ls.config.ReadyFile == "" {
		return
	}
	if err := os.Remove(ls.config.ReadyFile); err != nil && !errors.Is(err, os.ErrNotExist) {
		logger.Warn("cannot remove ready file", zap.Error(err))
	}
}
